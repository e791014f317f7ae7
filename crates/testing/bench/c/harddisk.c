// A model of a hard disk, below a real file system, so that it slows every program alike.
//
//   cc -O2 harddisk.c -o harddisk $(pkg-config --cflags --libs fuse3)
//   truncate -s 200G image && mkfs.xfs image && touch device
//   ./harddisk image SWITCH device &      the model applies while the absolute path SWITCH exists
//   mount -o loop device DIRECTORY
//
// One head serves one request at a time, at 200 MB/s. A read that does not follow the last access
// costs 8 ms more. Writes go to a cache of 64 MiB. When it is full or flushed, they are sorted, and
// each run of adjacent ones costs 4 ms more; the flush costs another 4 ms. Reads are not reordered,
// so a real drive with a deep queue does up to twice as many.
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <stdlib.h>
#include <unistd.h>

enum { BYTES_PER_US = 200, READ_SEEK_US = 8000, WRITE_SEEK_US = 4000, CACHE_BYTES = 64 << 20, CACHE_WRITES = 512 };

static struct extent { off_t start, length; } cache[CACHE_WRITES];
static int image, cached;
static off_t head, cached_bytes;
static const char *switch_file;

static void spend(long us) {
    if (access(switch_file, F_OK) == 0) usleep(us);
}

// A short gap passes under the head sooner than a seek would end.
static long access_us(struct extent extent, long seek_us) {
    off_t gap_us = (extent.start - head) / BYTES_PER_US;
    head = extent.start + extent.length;
    return (gap_us >= 0 && gap_us < seek_us ? gap_us : seek_us) + extent.length / BYTES_PER_US;
}

static int by_start(const void *a, const void *b) {
    off_t difference = ((const struct extent *)a)->start - ((const struct extent *)b)->start;
    return (difference > 0) - (difference < 0);
}

static void drain(void) {
    if (!cached) return;
    long us = WRITE_SEEK_US;
    qsort(cache, cached, sizeof *cache, by_start);
    for (int i = 0; i < cached; i++) us += access_us(cache[i], WRITE_SEEK_US);
    cached = cached_bytes = 0;
    spend(us);
}

static int on_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    return fstat(image, status) ? -errno : 0;
}

static int on_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1;
    return 0;
}

static int on_read(const char *path, char *bytes, size_t length, off_t start, struct fuse_file_info *file) {
    spend(access_us((struct extent){start, length}, READ_SEEK_US));
    ssize_t done = pread(image, bytes, length, start);
    return done < 0 ? -errno : done;
}

static int on_write(const char *path, const char *bytes, size_t length, off_t start, struct fuse_file_info *file) {
    if (cached && cache[cached - 1].start + cache[cached - 1].length == start) cache[cached - 1].length += length;
    else cache[cached++] = (struct extent){start, length};
    if ((cached_bytes += length) >= CACHE_BYTES || cached == CACHE_WRITES) drain();
    ssize_t done = pwrite(image, bytes, length, start);
    return done < 0 ? -errno : done;
}

static int on_fsync(const char *path, int data_only, struct fuse_file_info *file) {
    drain();
    return 0;
}

int main(int count, char **arguments) {
    if (count != 4 || (image = open(arguments[1], O_RDWR)) < 0) return 2;
    switch_file = arguments[2];
    struct fuse_operations operations = {.getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .fsync = on_fsync};
    char *options[] = {arguments[0], "-f", "-s", arguments[3]};
    return fuse_main(4, options, &operations, NULL);
}

/* Preloaded, it makes each sync below a directory `diskN` take 8 ms more, or 80 ms while the file
 * `diskN.slow` exists beside that directory. A disk does one sync at a time. */
#define _GNU_SOURCE
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define DISKS 16

static pthread_mutex_t disks[DISKS];

static void delay(int file) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    const char *name = readlink(link, path, sizeof path - 1) > 0 ? strstr(path, "/disk") : NULL;
    if (name) {
        pthread_mutex_t *disk = &disks[atoi(name + strlen("/disk")) % DISKS];
        char marker[sizeof path + sizeof ".slow"];
        int length = name - path + 1 + strcspn(name + 1, "/");
        snprintf(marker, sizeof marker, "%.*s.slow", length, path);
        pthread_mutex_lock(disk);
        usleep(access(marker, F_OK) == 0 ? 80000 : 8000);
        pthread_mutex_unlock(disk);
    }
}

int fsync(int file) {
    delay(file);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay(file);
    return syscall(SYS_fdatasync, file);
}

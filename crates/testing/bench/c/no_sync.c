// Makes syncs free, for LD_PRELOAD while a benchmark fills a store.
int fsync(int file) { return 0; }
int fdatasync(int file) { return 0; }

/* Preloaded into a node, it lets reads of each file with the sticky bit fail with EIO. Like a bad sector, that lasts until the file is replaced. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int file) {
    struct stat status;
    if (fstat(file, &status) || !S_ISREG(status.st_mode) || !(status.st_mode & S_ISVTX)) return 0;
    errno = EIO;
    return 1;
}

ssize_t read(int file, void *buffer, size_t count) { return fails(file) ? -1 : syscall(SYS_read, file, buffer, count); }

ssize_t pread(int file, void *buffer, size_t count, off_t at) { return fails(file) ? -1 : syscall(SYS_pread64, file, buffer, count, at); }

ssize_t pread64(int file, void *buffer, size_t count, off64_t at) { return pread(file, buffer, count, at); }

/* RocksDB reads its logs and its manifest with this function, which calls no `read` that could be replaced. */
size_t fread_unlocked(void *buffer, size_t size, size_t count, FILE *stream) {
    if (!fails(fileno(stream))) return fread(buffer, size, count, stream);
    stream->_flags |= _IO_ERR_SEEN;
    return 0;
}

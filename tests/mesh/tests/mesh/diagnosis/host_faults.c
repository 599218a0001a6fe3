// A preloaded library that gives one process a wrong clock or small socket buffers. The kernel
// has these settings only for the whole machine.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The size of the file CLOCK_FILE is the number of seconds by which the wall clock is ahead.
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    int file = clock == CLOCK_REALTIME ? open(getenv("CLOCK_FILE"), O_RDONLY | O_CLOEXEC) : -1;
    if (file >= 0) {
        time->tv_sec += lseek(file, 0, SEEK_END);
        close(file);
    }
    return result;
}

// MAX_BUFFER acts like net.core.rmem_max and net.core.wmem_max.
int setsockopt(int socket, int level, int name, const void *value, socklen_t length) {
    int max = getenv("MAX_BUFFER") ? atoi(getenv("MAX_BUFFER")) : 0;
    if (max && level == SOL_SOCKET && (name == SO_RCVBUF || name == SO_SNDBUF)) {
        value = &max;
    }
    return syscall(SYS_setsockopt, socket, level, name, value, length);
}

// Preloaded into the servers of the ageing test. All their clocks are ahead by the number of months in the
// one byte of the file VIRTUAL_TIME_FILE. libfaketime cannot do that for Rust's waits, which name a deadline.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define MONTH_S (365 * 86400 / 12)

static const volatile unsigned char *months;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    months = mmap(NULL, 1, PROT_READ, MAP_SHARED, open(getenv("VIRTUAL_TIME_FILE"), O_RDONLY), 0);
}

static time_t ahead_s(void) {
    return (time_t)*months * MONTH_S;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = real_clock_gettime(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)
        now->tv_sec += ahead_s();
    return result;
}

long syscall(long number, ...) {
    long words[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++)
        words[at] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && (words[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && words[3]) {
        deadline = *(struct timespec *)words[3];
        deadline.tv_sec = deadline.tv_sec > ahead_s() ? deadline.tv_sec - ahead_s() : 0;
        words[3] = (long)&deadline;
    }
    return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

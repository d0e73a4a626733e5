// A slow disk for the daemons of tests: with this library in LD_PRELOAD, each fsync and fdatasync
// first waits for a random time. `run_tests` in scripts/stages.sh builds it.

#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const long LONGEST_DELAY_MS = 200;

static int after_a_delay(long call, int file) {
    struct timespec now = {0};
    clock_gettime(CLOCK_MONOTONIC, &now);
    // The clock's microseconds are random enough.
    long delay_ms = now.tv_nsec / 1000 % LONGEST_DELAY_MS;
    nanosleep(&(struct timespec){.tv_nsec = delay_ms * 1000000}, NULL);
    return (int)syscall(call, file);
}

int fsync(int file) { return after_a_delay(SYS_fsync, file); }

int fdatasync(int file) { return after_a_delay(SYS_fdatasync, file); }

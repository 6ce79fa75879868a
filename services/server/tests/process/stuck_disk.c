// Preloaded into a server whose disk is to hang. Once the file STUCK_DISK_FILE exists, fsync never
// returns.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    while (access(getenv("STUCK_DISK_FILE"), F_OK) == 0) {
        pause();
    }
    return (int)syscall(SYS_fsync, descriptor);
}

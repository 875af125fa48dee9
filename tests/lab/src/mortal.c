/* Preloaded into libvirtd, this kills the daemon at a chosen write.
 *
 * libvirt replaces a status file or a definition by renaming a new file to NAME.xml. Each such rename takes one byte off the
 * countdown file, and the one that takes the last byte does not happen. So QEMU is as far ahead of libvirt's files as it can be.
 */
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const char COUNTDOWN[] = "/run/libvirtd-countdown";

int rename(const char *from, const char *to) {
    static pthread_mutex_t counting = PTHREAD_MUTEX_INITIALIZER;
    const char *ending = strrchr(to, '.');
    struct stat left;

    pthread_mutex_lock(&counting);
    if (ending && strcmp(ending, ".xml") == 0 && stat(COUNTDOWN, &left) == 0 && left.st_size > 0 &&
        truncate(COUNTDOWN, left.st_size - 1) == 0 && left.st_size == 1)
        raise(SIGKILL);
    pthread_mutex_unlock(&counting);
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

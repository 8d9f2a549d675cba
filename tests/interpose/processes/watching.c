/* Programs that are told what happens to files: the same on Linux and under demi. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static int watch;

static void tell_at_most(size_t bytes) {
    char text[4096] __attribute__((aligned(8)));
    long size = read(watch, text, bytes);
    if (size < 0) printf("read: %s\n", strerror(errno));
    for (char *at = text; at < text + size;) {
        struct inotify_event *one = (void *)at;
        printf("%d: %x %u %s\n", one->wd, one->mask, one->cookie != 0, one->len ? one->name : "");
        at += sizeof *one + one->len;
    }
}

static void tell(void) { tell_at_most(4096); }

int main(void) {
    setvbuf(stdout, 0, _IOLBF, 0);
    watch = inotify_init1(0);
    mkdir("seen", 0700);
    printf("watches %d %d", inotify_add_watch(watch, "seen", IN_ALL_EVENTS), inotify_add_watch(watch, ".", IN_MOVE));
    printf(" %d %s\n", inotify_add_watch(watch, "missing", IN_MODIFY), strerror(errno));
    if (!fork()) {
        usleep(60000);
        int file = open("seen/a", O_CREAT | O_WRONLY, 0600);
        write(file, "x", 1), close(file), rename("seen/a", "b");
        usleep(60000), unlink("b"), _exit(0);
    }
    struct pollfd asked = {watch, POLLIN};
    printf("poll %d\n", poll(&asked, 1, 5000)), usleep(30000), tell();
    wait(0);
    printf("nothing more %d\n", poll(&asked, 1, 100));
    if (!fork()) usleep(60000), rmdir("seen"), _exit(0);
    /* Linux may wake the reader between the two events of a removal. */
    tell_at_most(sizeof(struct inotify_event)), wait(0), tell();
    printf("gone %d %s\n", inotify_rm_watch(watch, 1), strerror(errno));
    printf("and %d\n", inotify_rm_watch(watch, 2)), tell();
    fcntl(watch, F_SETFL, O_NONBLOCK), tell();
    return 0;
}

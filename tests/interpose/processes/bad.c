/* What servers should not do: bad refuse|absent|terminal|exit|background|flood|talk|forks|outside|read|never */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <termios.h>
#include <unistd.h>

static long open_queue(void) { return syscall(SYS_mq_open, "/queue", O_CREAT | O_RDWR, 0600, 0); }

int main(int argc, char **argv) {
    const char *what = argv[1];
    if (!strcmp(what, "refuse")) return write(1, "a queue\n", 8), open_queue() < 0;
    if (!strcmp(what, "absent") && syscall(SYS_io_uring_setup, 8, 0) < 0) return puts("no ring"), 1;
    if (!strcmp(what, "terminal") && open("/dev/tty", O_RDWR) < 0) return 1;
    if (!strcmp(what, "asks") && tcgetattr(0, &(struct termios){0})) return perror("settings"), 1;
    if (!strcmp(what, "forks")) for (;;) fork();
    if (!strcmp(what, "read")) return open("/sys/class/rtc/rtc0/time", O_RDONLY), 0;
    if (!strcmp(what, "exit")) return puts("no configuration"), 3;
    if (!strcmp(what, "background") && daemon(1, 0)) return 1;
    if (!strcmp(what, "flood")) for (;;) getppid();
    if (!strcmp(what, "talk")) for (;;) puts("and another thing");
    if (!strcmp(what, "outside") && chdir("/var/tmp") + mkdir("demi-outside", 0700)) return 1;
    if (!strcmp(what, "outside")) return open("demi-outside/x", O_CREAT | O_WRONLY, 0600) < 0;
    pause();
}

/* Makes, uses and closes descriptors of all kinds at random, and prints their numbers and what they give. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <ucontext.h>
#include <unistd.h>

enum { MOST = 100, NONE = 0, FILE_, OTHER };
static char kinds[2 * MOST];
static unsigned state = 1;

static int below(int bound) {
    state = state * 1103515245 + 12345;
    return (state >> 8) % bound;
}

static void made(const char *what, int fd, int kind) {
    printf("%s %d\n", what, fd < 0 ? -errno : fd);
    if (fd >= 0) kinds[fd] = kind;
}

static void list(void) {
    for (int fd = 0; fd < 2 * MOST; fd++)
        if (fcntl(fd, F_GETFD) >= 0) printf("%d ", fd);
    puts("are open");
}

/* Stacks of goroutines and fibers are small, and lie next to each other. */
static struct { char other[8192], own[768]; } __attribute__((aligned(16))) stacks;

static void on_a_small_stack(void) {
    syscall(SYS_close, syscall(SYS_openat, AT_FDCWD, "/proc/self/stat", O_RDONLY));
    syscall(SYS_close, syscall(SYS_socket, AF_INET, SOCK_STREAM, 0));
}

static void beside_another_stack(void) {
    ucontext_t back, small;
    syscall(SYS_getpid); /* the loader finds the function now */
    memset(stacks.other, 7, sizeof stacks.other);
    getcontext(&small);
    small.uc_stack.ss_sp = stacks.own, small.uc_stack.ss_size = sizeof stacks.own, small.uc_link = &back;
    makecontext(&small, on_a_small_stack, 0);
    swapcontext(&back, &small);
    int changed = 0;
    for (unsigned at = 0; at < sizeof stacks.other; at++) changed += stacks.other[at] != 7;
    printf("%d bytes of the other stack are changed\n", changed);
}

int main(int count, char **words) {
    setlinebuf(stdout);
    if (count > 1) return list(), 0;
    beside_another_stack();
    kinds[0] = OTHER;
    for (int turn = 0, open_ones = 0; turn < 1500; turn++) {
        int fd = below(MOST), closes = below(2) * O_CLOEXEC, pair[2];
        char text[9] = "";
        if (fd == 1 || fd == 2) fd = 0;
        getpid();
        for (int at = open_ones = 0; at < 2 * MOST; at++) open_ones += kinds[at] != NONE;
        switch (open_ones > 70 ? 7 : below(12)) {
        case 0: made("socket", socket(AF_INET, SOCK_STREAM | closes, 0), OTHER); break;
        case 1: made("epoll", epoll_create1(closes), OTHER); break;
        case 2: made("counter", eventfd(0, closes), OTHER); break;
        case 3:
            below(2) ? pipe2(pair, closes) : socketpair(AF_UNIX, SOCK_STREAM | closes, 0, pair);
            made("pair", pair[0], OTHER), made("pair", pair[1], OTHER);
            break;
        case 4:
            made("file", fd = open("data", O_RDWR | O_CREAT | closes, 0600), FILE_);
            printf("wrote %ld\n", write(fd, &"abcdefghijklmnop"[turn % 8], 8));
            printf("at %ld\n", lseek(fd, turn % 5, SEEK_SET));
            printf("read %ld\n", read(fd, text, 8));
            puts(text);
            if (below(2)) close(fd), kinds[fd] = NONE;
            break;
        case 5: if (kinds[fd]) made("dup", dup(fd), kinds[fd]); break;
        case 6: if (kinds[fd]) made("above", fcntl(fd, F_DUPFD, below(MOST)), kinds[fd]); break;
        default:
            fd = open_ones > 70 || below(4) ? fd : 0;
            printf("close %d\n", close(fd) ? -errno : 0), kinds[fd] = NONE;
        }
        if (turn % 300 == 299) {
            if (!fork()) execl(words[0], words[0], "list", NULL);
            wait(NULL);
        }
    }
}

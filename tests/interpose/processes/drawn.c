/* drawn signals|locks FIRST COUNT: runs of random calls, each in a process of its own, and a line for each.
   Where two processes act, one waits for the other, so that Linux has one answer. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/file.h>
#include <sys/select.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CALLS 24
#define COUNT(array) (int)(sizeof array / sizeof *array)
#define SAY(...) dprintf(1, __VA_ARGS__)
static int own;
static unsigned long state;

static int draw(int below) {
    state = state * 6364136223846793005UL + 1442695040888963407UL;
    return (state >> 33) % below;
}

static long told(const char *call, long result) {
    SAY(" %s=%ld", call, result < 0 ? -errno : result);
    return result;
}

/* ---- signals */

static const int SIGNALS[] = {SIGUSR1, SIGUSR2, SIGTERM, SIGWINCH, SIGCHLD, SIGALRM, 40};
static int any(void) { return SIGNALS[draw(COUNT(SIGNALS))]; }

static void heard(int number, siginfo_t *info, void *context) {
    int kept = errno;
    SAY(" [%d code %d own %d]", number, info->si_code, info->si_pid == own);
    errno = kept;
}

static void handle(int number, int flags) {
    struct sigaction action = {.sa_sigaction = heard, .sa_flags = SA_SIGINFO | flags};
    sigaction(number, &action, NULL);
}

static sigset_t some(void) {
    sigset_t set;
    sigemptyset(&set);
    for (int i = 0; i < COUNT(SIGNALS); i++)
        if (draw(2)) sigaddset(&set, SIGNALS[i]);
    return set;
}

static int bits(const sigset_t *set) {
    int found = 0;
    for (int i = 0; i < COUNT(SIGNALS); i++) found |= sigismember(set, SIGNALS[i]) << i;
    return found;
}

static void from_a_child(int number) {
    sigset_t all, before;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, &before);
    int child = fork();
    if (!child) _exit(kill(getppid(), number));
    told("child", waitpid(child, NULL, 0) == child ? number : -1);
    sigprocmask(SIG_SETMASK, &before, NULL);
}

static void signals(void) {
    sigset_t set = some();
    int fd = signalfd(-1, &set, SFD_NONBLOCK), polls = epoll_create1(0);
    for (int i = 0; i < COUNT(SIGNALS); i++) handle(SIGNALS[i], 0);
    set = some();
    sigprocmask(SIG_SETMASK, &set, NULL);
    for (int i = 0; i < CALLS; i++) {
        int number = any();
        struct timespec time = {0, draw(2) * 1000000};
        struct pollfd asked = {fd, POLLIN};
        struct signalfd_siginfo read_info;
        struct epoll_event event;
        siginfo_t info;
        set = some();
        switch (draw(18)) {
        case 0: handle(number, draw(2) * SA_RESTART | draw(2) * SA_NODEFER | !draw(4) * SA_RESETHAND); break;
        case 1: SAY(" disposes %d", number), signal(number, draw(3) ? SIG_IGN : SIG_DFL); break;
        case 2: told("block", sigprocmask(SIG_BLOCK, &set, NULL) ?: bits(&set)); break;
        case 3: told("unblock", sigprocmask(SIG_UNBLOCK, &set, NULL) ?: bits(&set)); break;
        case 4: case 5: case 6: told("kill", kill(own, number) ?: number); break;
        case 7: case 8: told("raise", raise(number) ?: number); break;
        case 9: from_a_child(number); break;
        case 10: told("pending", sigpending(&set) ?: bits(&set)); break;
        case 11:
            if (told("sigtimedwait", sigtimedwait(&set, &info, &time)) > 0)
                SAY(" code %d own %d", info.si_code, info.si_pid == own);
            break;
        case 12:
            if (told("read", read(fd, &read_info, sizeof read_info)) > 0)
                SAY(" %d code %d own %d", read_info.ssi_signo, read_info.ssi_code, read_info.ssi_pid == own);
            break;
        case 13: told("poll", poll(&asked, 1, 0)); break;
        case 14: told("ppoll", ppoll(&asked, draw(2), &time, &set)); break;
        case 15: told("pselect", pselect(0, NULL, NULL, NULL, &time, &set)); break;
        case 16: told("epoll_pwait", epoll_pwait(polls, &event, 1, time.tv_nsec > 0, &set)); break;
        case 17: told("signalfd", signalfd(fd, &set, 0) == fd ? bits(&set) : -1); break;
        }
    }
}

/* ---- locks */

static int opened(void) { return open("locked", O_RDWR | O_CREAT, 0600); }

static struct flock part(int kinds) {
    static const int KINDS[] = {F_RDLCK, F_WRLCK, F_UNLCK};
    return (struct flock){.l_type = KINDS[draw(kinds)], .l_start = draw(4), .l_len = draw(3)};
}

static void who_has(int fd, int command) {
    struct flock asked = part(2);
    told("who", fcntl(fd, command, &asked));
    if (asked.l_type != F_UNLCK)
        SAY(" %d from %ld for %ld by %d", asked.l_type, asked.l_start, asked.l_len, asked.l_pid == own ? 0 : asked.l_pid);
}

/* A child waits for a lock, which it has by the time that all descriptors of the file are closed. */
static void waits(int *fds, int count) {
    int kind = draw(3), status, child = fork();
    struct flock wanted = part(2);
    if (!child) {
        for (int i = 0; i < count; i++) close(fds[i]);
        int fd = opened();
        _exit(kind ? fcntl(fd, kind == 1 ? F_SETLKW : F_OFD_SETLKW, &wanted) : flock(fd, LOCK_EX));
    }
    usleep(500);
    for (int i = 0; i < count; i++) close(fds[i]), fds[i] = opened();
    told("waited", waitpid(child, &status, 0) == child ? status : -1);
}

static void locks(void) {
    static const int WHOLE[] = {LOCK_SH, LOCK_EX, LOCK_UN};
    int fds[] = {opened(), opened(), opened()};
    for (int i = 0; i < CALLS; i++) {
        int at = draw(COUNT(fds)), other = draw(COUNT(fds)), child;
        struct flock wanted = part(3);
        switch (draw(16)) {
        case 0: case 1: case 2: case 3: told("flock", flock(fds[at], WHOLE[draw(3)] | LOCK_NB)); break;
        case 4: case 5: case 6: told("part", fcntl(fds[at], F_SETLK, &wanted)); break;
        case 7: case 8: told("own part", fcntl(fds[at], F_OFD_SETLK, &wanted)); break;
        case 9: case 10: who_has(fds[at], F_OFD_GETLK); break;
        case 11: close(fds[at]), fds[at] = opened(); break;
        case 12: dup2(fds[other], fds[at]); break;
        case 13: case 14:
            if (!(child = fork())) who_has(fds[at], F_GETLK), told("child", fcntl(fds[at], F_SETLK, &wanted)), _exit(0);
            waitpid(child, NULL, 0);
            break;
        case 15: waits(fds, COUNT(fds)); break;
        }
    }
}

int main(int count, char **words) {
    for (int seed = atoi(words[2]); seed < atoi(words[2]) + atoi(words[3]); seed++) {
        int status, child = fork();
        if (!child) {
            own = getpid(), state = seed;
            SAY("%d:", seed);
            strcmp(words[1], "locks") ? signals() : locks();
            _exit(0);
        }
        waitpid(child, &status, 0);
        SAY(" ends %d\n", status);
    }
    return 0;
}

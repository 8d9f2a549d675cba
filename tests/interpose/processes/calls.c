/* What calls of one machine do: calls WHAT. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static void say(const char *what, long result) {
    printf("%s: %s\n", what, result < 0 ? strerror(errno) : "done");
}

static void nap(void) { usleep(50000); }

static void locks(void) {
    int file = open("locked", O_CREAT | O_RDWR, 0600);
    struct flock part = {F_WRLCK, SEEK_SET, 0, 10};
    if (!fork()) {
        int other = open("locked", O_RDWR);
        flock(other, LOCK_EX), puts("child: locked"), nap(), nap(), puts("child: gives it back");
        flock(other, LOCK_UN), nap(), fcntl(file, F_SETLKW, &part), puts("child: a part"), nap(), nap();
        exit(puts("child: ends") < 0);
    }
    nap();
    say("parent, without waiting", flock(file, LOCK_EX | LOCK_NB)), say("parent", flock(file, LOCK_EX));
    nap(), nap();
    say("parent, a part, without waiting", fcntl(file, F_SETLK, &part));
    say("parent, a part", fcntl(file, F_SETLKW, &part)), wait(0);
}

static void memory(void) {
    int file = memfd_create("shared", 0);
    ftruncate(file, 8192);
    sem_t *here = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, file, 4096);
    sem_init(here, 1, 0);
    if (!fork()) {
        sem_t *there = mmap(0, 8192, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
        nap(), sem_post((void *)there + 4096), exit(0);
    }
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until), until.tv_sec += 5;
    say("a semaphore at another address", sem_timedwait(here, &until)), wait(0);

    pthread_mutex_t *mutex = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t how;
    pthread_mutexattr_init(&how), pthread_mutexattr_setpshared(&how, PTHREAD_PROCESS_SHARED);
    pthread_mutexattr_setrobust(&how, PTHREAD_MUTEX_ROBUST), pthread_mutex_init(mutex, &how);
    if (!fork()) pthread_mutex_lock(mutex), nap(), nap(), _exit(0);
    nap();
    printf("the owner died: %d\n", pthread_mutex_lock(mutex) == EOWNERDEAD), wait(0);

    int segment = shmget(IPC_PRIVATE, 100, IPC_CREAT | 0600);
    char *text = shmat(segment, 0, 0);
    struct shmid_ds state;
    if (!fork()) strcpy(text, "from the child"), exit(0);
    wait(0), shmctl(segment, IPC_STAT, &state);
    printf("%s, %zu bytes, mode %o, %d attached\n", text, state.shm_segsz, state.shm_perm.mode, (int)state.shm_nattch);
    shmctl(segment, IPC_RMID, 0), shmctl(segment, IPC_STAT, &state);
    printf("removed, with mode %o\n", state.shm_perm.mode);
    shmdt(text), say("gone", shmctl(segment, IPC_STAT, &state));
    say("no such key", shmget(4711, 100, 0600));
}

static void ignore(int number) {}

static void semaphores(void) {
    int set = semget(IPC_PRIVATE, 2, IPC_CREAT | 0600);
    struct sembuf take = {0, -1, SEM_UNDO}, give = {0, 1}, both[] = {{1, 1}, {0, -1, IPC_NOWAIT}};
    struct timespec briefly = {0, 1000000};
    struct semid_ds state;
    unsigned short values[2];
    say("all or none", semop(set, both, 2)), say("in time", semtimedop(set, &take, 1, &briefly));
    if (!fork()) semop(set, &take, 1), nap(), nap(), exit(puts("child: ends with it") < 0);
    while (!semctl(set, 0, GETNCNT)) nap();
    semop(set, &give, 1), say("it went to the waiter", semop(set, both, 2));
    say("undone", semop(set, &take, 1)), wait(0);
    say("too large", semctl(set, 1, SETVAL, 40000)), semctl(set, 1, SETVAL, 7);
    semctl(set, 0, GETALL, values), semctl(set, 0, IPC_STAT, &state);
    printf("%d %d, %d of mode %o\n", values[0], values[1], (int)state.sem_nsems, state.sem_perm.mode);
    printf("last used here: %d\n", semctl(set, 1, GETPID) == getpid());
    signal(SIGALRM, ignore), ualarm(200000, 0), say("a signal", semop(set, &take, 1));
    if (!fork()) say("child: removed", semop(set, &take, 1)), exit(0);
    while (!semctl(set, 0, GETNCNT)) nap();
    semctl(set, 0, IPC_RMID), wait(0), say("gone", semop(set, &give, 1));
    say("no such key", semget(4711, 1, 0600));
}

static void named(void) {
    char text[20] = {0};
    say("mkfifo", mkfifo("named", 0600)), say("nobody reads", open("named", O_WRONLY | O_NONBLOCK));
    if (!fork()) {
        nap();
        int out = open("named", O_WRONLY);
        write(out, "hello", 5), nap(), nap(), write(out, " again", 6), exit(0);
    }
    int in = open("named", O_RDONLY);
    printf("%zd %s\n", read(in, text, 5), text), printf("%zd %s\n", read(in, text, 19), text);
    printf("%zd at its end\n", read(in, text, 19)), wait(0);
    struct pollfd asked = {in, POLLIN};
    printf("poll: %d %x\n", poll(&asked, 1, 0), asked.revents);
    int out = open("named", O_WRONLY);
    write(out, "more", 4), close(out);
    printf("poll: %d %x\n", poll(&asked, 1, 0), asked.revents);
    close(in), unlink("named");
}

static void *becomes(void *nothing) {
    execl("/no/such/program", "none", (char *)0), say("exec", -1);
    execl("/bin/sh", "sh", "-c", "echo another program", (char *)0);
    return 0;
}

static void *sleeps(void *nothing) { return sleep(100), nothing; }

static void descriptors(void) {
    int pipes[2], copy;
    struct stat one, other;
    pipe(pipes), copy = dup(pipes[0]), fstat(pipes[0], &one), fstat(copy, &other);
    printf("a copy is the same file: %d\n", one.st_ino == other.st_ino);
    fstat(pipes[1], &other), printf("of one pipe: %d\n", one.st_ino == other.st_ino);
    close(copy), close(pipes[0]);
    struct pollfd asked[] = {{pipes[1], POLLOUT}, {copy, POLLIN}, {-1, POLLIN}};
    int ready = poll(asked, 3, 0);
    printf("poll: %d, %x %x %x\n", ready, asked[0].revents, asked[1].revents, asked[2].revents);
    struct rlimit limit = {77, 77};
    printf("limits: %d %d\n", prlimit(getpid(), RLIMIT_STACK, 0, &limit), limit.rlim_cur != 77);
}

/* A descriptor of a process; what /proc tells of one. */
static void handles(void) {
    char path[40], text[4096] = {0};
    siginfo_t end = {0};
    struct stat found;
    int child = fork(), own = getpid();
    if (!child) usleep(20000), _exit(3);
    int handle = syscall(SYS_pidfd_open, child, 0);
    struct pollfd asked = {handle, POLLIN};
    printf("running: %d", poll(&asked, 1, 0)), printf(", ended: %d\n", poll(&asked, 1, 5000));
    say("wait", waitid(3, handle, &end, WEXITED));
    printf("it was the child: %d, code %d\n", end.si_pid == child, end.si_status);
    say("a signal to nobody", syscall(SYS_pidfd_send_signal, handle, 0, 0, 0));
    if (!(child = fork())) sleep(100), _exit(0);
    handle = syscall(SYS_pidfd_open, child, 0);
    say("a signal", syscall(SYS_pidfd_send_signal, handle, SIGTERM, 0, 0));
    waitid(3, handle, &end, WEXITED), printf("ended by %d\n", end.si_status);
    sprintf(path, "/proc/%d/fd", own), say("its files", stat(path, &found));
    sprintf(path, "/proc/%d/stat", own);
    int file = open(path, O_RDONLY), number = 0;
    read(file, text, sizeof text - 1), sscanf(text, "%d", &number), printf("its number: %d\n", number == own);
}

/* More files than fit below the numbers of sockets. */
static void many(void) {
    static int files[600];
    int last = 0, sum = 0;
    char byte;
    for (int i = 0; i < 600; i++) {
        char name[20];
        sprintf(name, "file%d", i), files[i] = last = open(name, O_CREAT | O_RDWR, 0600);
        byte = i % 100, write(last, &byte, 1), lseek(last, 0, SEEK_SET), unlink(name);
    }
    for (int i = 0; i < 600; i++) read(files[i], &byte, 1), sum += byte, close(files[i]);
    printf("600 files: %d, %d\n", last > 0, sum);
}

static void *patient(void *nothing) { return sleep(3), nothing; }

/* A short sleep ends before a long one. */
static void sleepers(void) {
    pthread_t thread;
    struct timespec first, last;
    pthread_create(&thread, 0, patient, 0), clock_gettime(CLOCK_MONOTONIC, &first);
    for (int i = 0; i < 9; i++) usleep(10000);
    clock_gettime(CLOCK_MONOTONIC, &last);
    printf("within a second: %d\n", last.tv_sec - first.tv_sec < 2);
}

static sem_t reaped;

static void heard(int number) { (void)number; }

static void *reaps(void *nothing) {
    int child = fork();
    if (!child) usleep(20000), _exit(0);
    return waitpid(child, 0, 0), sem_post(&reaped), nothing;
}

/* One thread takes the signal that a child has ended, and another one waits for a lock. */
static void children(void) {
    pthread_t thread;
    signal(SIGCHLD, heard), sem_init(&reaped, 0, 0), pthread_create(&thread, 0, reaps, 0);
    say("the lock", sem_wait(&reaped)), pthread_join(thread, 0);
}

int main(int count, char **words) {
    pthread_t thread;
    setvbuf(stdout, 0, _IOLBF, 0), signal(SIGPIPE, SIG_IGN), usleep(1000);
    if (!strcmp(words[1], "locks")) locks();
    if (!strcmp(words[1], "memory")) memory();
    if (!strcmp(words[1], "semaphores")) semaphores();
    if (!strcmp(words[1], "named")) named();
    if (!strcmp(words[1], "descriptors")) descriptors();
    if (!strcmp(words[1], "handles")) handles();
    if (!strcmp(words[1], "many")) many();
    if (!strcmp(words[1], "sleepers")) sleepers();
    if (!strcmp(words[1], "children")) children();
    if (!strcmp(words[1], "exec"))
        pthread_create(&thread, 0, sleeps, 0), pthread_create(&thread, 0, becomes, 0), pthread_join(thread, 0);
    return 0;
}

/* The loop for idle rounds, in which threads wake by a timeout, poll, and wait again.
 *
 * `shortcuts/rounds.py` decides when it runs.  It needs no library and no data section, and `generate.py`
 * defines the names that it shares with Python.
 *
 * The handlers in `syscalls` define the results of the calls, and get every case that is not handled here.
 */
typedef long long word;
typedef unsigned long long bits;

enum { FLOOD = 50000 };
enum { NOT_IDLE, IDLE, UNKNOWN_IDLE };
enum { TIMEOUTS, NAPS };
enum { RESTS, ASKS, STOPS, RINGS };                 /* what `run` returns */
enum { UNTOUCHED, QUEUED, CURRENT, WAITS };         /* states of a thread */
enum { SLEEP = 1, EPOLL, FUTEX };                   /* calls in which it waits */
#define NEVER 0x7fffffffffffffff
#define MOST_SECONDS 4000000000

struct thread {
    bits *calls;        /* the prepared system calls that resume it: `Tracee.base` */
    word memory;        /* a descriptor of /proc/PID/mem */
    word number, process;
    word epoll;         /* an epoll descriptor that has no events, or 0 */
    word asks;          /* whether a poll with timeout 0 may be answered here */
    word idles;         /* whether it is one of the JVM's service threads */
    word sleeps;        /* what its short sleeps are */

    word deadline, naps;
    word state, order;  /* `order` numbers the waits as they begin */
    word kind, expired; /* the call in which it waits, or 0; whether that has timed out */
    word address, wakes;
    word answered;      /* whether a call of it was answered here */
};

struct table {
    volatile word *page;
    word alarm, wall, steady, until, count;

    word naps, current, status, calls, traps, settled, rounds, order;
    struct thread threads[MAX_IDLE_THREADS];
};

static inline word call(word number, word a, word b, word c, word d) {
    register word fourth __asm__("r10") = d;
    word result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(a), "S"(b), "d"(c), "r"(fourth)
                     : "rcx", "r11", "memory");
    return result;
}

/* Resume a thread, and return the status of its next stop, or 0 if the wait was interrupted. */
static inline word next_stop(bits *calls, int first) {
    for (int at = first; at < 32; at += 8) {
        word result = call(calls[at], calls[at + 1], calls[at + 2], calls[at + 3], calls[at + 4]);
        calls[at + 7] = result;
        if (result < 0) break;
    }
    return (word)calls[23] > 0 ? *(unsigned *)calls[18] : 0;
}

/* The same, but skip one SIGXCPU.  It can arrive at any instruction, and shows a spinning thread only if a
 * second one arrives before the next call. */
static inline word resume(struct thread *thread) {
    word status = next_stop(thread->calls, 0);
    return status >> 8 == SIGXCPU ? next_stop(thread->calls, 8) : status;
}

/* Return the earliest deadline of the naps, or else of the other waits and the alarm. */
static inline word earliest(struct table *table, int naps) {
    word found = naps ? NEVER : table->alarm;
    for (int i = 0; i < table->count; i++) {
        struct thread *one = &table->threads[i];
        if (one->naps == naps && one->deadline < found) found = one->deadline;
    }
    return found;
}

enum { WAITING = 1 << 20, LEFT };                   /* not results: the thread waits, or Python must answer */

static inline word read_time(struct thread *thread, bits at, word *into) {
    word time[2];
    if (call(SYS_pread64, thread->memory, (word)time, 16, at) != 16) return 0;
    if (time[0] < 0 || time[0] > MOST_SECONDS) return 0;
    *into = time[0] * 1000000000 + time[1];
    return 1;
}

/* Return the result of the call at which a thread is stopped. */
static inline word answer(struct table *table, struct thread *thread) {
    bits *regs = (bits *)thread->calls[4];
    word now = table->page[PAGE_TIME / 8], until, duration;
    unsigned number = regs[ORIG_RAX];
    if (regs[ORIG_RAX] != number) return LEFT;
    if (number == SYS_nanosleep || number == SYS_clock_nanosleep) {
        if (number == SYS_clock_nanosleep && regs[RSI] & TIMER_ABSTIME) return LEFT;
        if (thread->expired) return 0;
        if (!read_time(thread, number == SYS_nanosleep ? regs[RDI] : regs[RDX], &duration)) return LEFT;
        if (duration <= 0) return 0;
        thread->kind = SLEEP;
        thread->deadline = now + duration;
        thread->naps = thread->sleeps == NAPS && duration <= NAP;
        return WAITING;
    }
    if (number == SYS_epoll_wait || number == SYS_epoll_pwait) {
        int timeout = regs[R10];
        if (!thread->epoll || (unsigned)regs[RDI] != thread->epoll || (number == SYS_epoll_pwait && regs[R8]))
            return LEFT;
        if (thread->expired) return 0;
        if (!timeout) return thread->asks ? 0 : LEFT;
        thread->kind = EPOLL;
        thread->deadline = timeout < 0 ? NEVER : now + timeout * 1000000ll;
        return WAITING;
    }
    if (number == SYS_futex) {
        unsigned operation = regs[RSI], there, waits = operation == FUTEX_WAIT_PRIVATE;
        if (!waits && (operation & ~FUTEX_CLOCK_REALTIME) != FUTEX_WAIT_BITSET_PRIVATE) return LEFT;
        if (thread->expired) return -ETIMEDOUT;
        if (call(SYS_pread64, thread->memory, (word)&there, 4, regs[RDI]) != 4) return LEFT;
        if (there != (unsigned)regs[RDX]) return -EAGAIN;
        until = NEVER;
        if (regs[R10]) {
            if (!read_time(thread, regs[R10], &until)) return LEFT;
            if (!waits && thread->idles == UNKNOWN_IDLE) return LEFT;
            if (waits ? until == GO_IDLE_NS : thread->idles == IDLE) {
                until = NEVER;
            } else {
                until += waits ? now : operation & FUTEX_CLOCK_REALTIME ? -table->wall : -table->steady;
                if (until <= now) return -ETIMEDOUT;
            }
        }
        thread->kind = FUTEX;
        thread->deadline = until;
        thread->address = regs[RDI];
        thread->wakes = waits ? 0xffffffff : (unsigned)regs[R9];
        return WAITING;
    }
    return LEFT;
}

/* Return the time before which nothing else is due, so that `syscall_buffer.S` may end a wait without a stop.
 *
 * naps: the wait is a nap, so the deadlines of other threads determine the end of the event. */
static inline word quiet_until(struct table *table, struct thread *thread, int naps) {
    word first = table->alarm, sooner = NEVER;
    for (int i = 0; i < table->count; i++) {
        struct thread *one = &table->threads[i];
        if (one == thread) continue;
        if (one->state == QUEUED) return 0;
        if (one->naps ? one->deadline < sooner : one->deadline < first)
            *(one->naps ? &sooner : &first) = one->deadline;
    }
    if (!naps || first == NEVER) {
        if (first > table->until) first = table->until + 1;
    } else if (first > table->until) {
        return 0;
    }
    return first < sooner ? first : sooner;
}

/* Run one thread until it waits, and return RESTS; or return why Python must take over. */
static inline int turn(struct table *table, struct thread *thread) {
    word calls = 0, result, status;
    thread->state = CURRENT;
    for (;;) {
        result = calls < TURN && table->settled < FLOOD ? answer(table, thread) : LEFT;
        if (result == LEFT) {
            table->calls = calls;
            return ASKS;
        }
        calls++;
        table->traps++;
        table->settled++;
        if (result == WAITING) {
            thread->state = WAITS;
            thread->order = ++table->order;
            return RESTS;
        }
        bits *regs = (bits *)thread->calls[4];
        regs[ORIG_RAX] = -1;
        regs[RAX] = result;
        thread->expired = thread->kind = 0;
        thread->answered = 1;
        thread->deadline = NEVER;
        thread->naps = 0;
        volatile word *page = table->page;
        page[PAGE_CALLS_LEFT / 8] = TURN - calls;
        page[PAGE_QUIET_EPOLL / 8] = thread->epoll;
        page[PAGE_PROCESS_ID / 8] = thread->process;
        page[PAGE_ANSWERED / 8] = 0;
        page[PAGE_WAITS_LEFT / 8] = table->naps;
        page[PAGE_QUIET_UNTIL / 8] = quiet_until(table, thread, 0);
        page[PAGE_QUIET_UNTIL_NAP / 8] = quiet_until(table, thread, thread->sleeps == NAPS);
        page[PAGE_THREAD_ID / 8] = thread->number;
        status = resume(thread);
        calls = TURN - page[PAGE_CALLS_LEFT / 8];
        table->traps += page[PAGE_ANSWERED / 8];
        table->settled += page[PAGE_ANSWERED / 8];
        if (page[PAGE_WAITS_LEFT / 8] != table->naps) {               /* It has ended waits without a stop. */
            table->rounds += table->naps - page[PAGE_WAITS_LEFT / 8];
            table->naps = page[PAGE_WAITS_LEFT / 8];
            table->settled = calls;
        }
        page[PAGE_CALLS_LEFT / 8] = page[PAGE_QUIET_UNTIL / 8] = page[PAGE_QUIET_UNTIL_NAP / 8] = 0;
        if (status >> 16 != PTRACE_EVENT_SECCOMP || page[PAGE_USED / 8]) {  /* or it has buffered writes */
            table->status = status;
            table->calls = calls;
            return STOPS;
        }
    }
}

/* Advance the clock up to `until`, for as long as threads only poll and wait again. */
__attribute__((section(".text.startup"))) int run(struct table *table) {
    for (;; table->rounds++) {
        word due = earliest(table, 0), nap = earliest(table, 1);
        if (due == NEVER) due = nap;
        if (due == NEVER || (table->rounds && due > table->until)) return RESTS;
        if (table->naps && nap < due) due = nap;
        if (due < table->page[PAGE_TIME / 8]) due = table->page[PAGE_TIME / 8];
        if (table->alarm <= due) return RINGS;
        if (table->naps) table->naps--;
        table->page[PAGE_TIME / 8] = due;
        table->settled = 0;
        for (int i = 0; i < table->count; i++) {
            struct thread *one = &table->threads[i];
            if (one->deadline <= due) one->state = QUEUED, one->expired = 1;
        }
        for (;;) {
            struct thread *next = 0;
            for (int i = 0; i < table->count; i++) {
                struct thread *one = &table->threads[i];
                if (one->state == QUEUED
                    && (!next || one->deadline < next->deadline
                        || (one->deadline == next->deadline && one->number < next->number)))
                    next = one;
            }
            if (!next) break;
            int found = turn(table, next);
            if (found != RESTS) {
                table->current = next - table->threads;
                return found;
            }
        }
    }
}

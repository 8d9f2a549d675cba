/* The functions that replace those of the vDSO, and read the virtual time; see `x86_64/clock.S`. */

/* Make the system call instead if this read begins another period; see `clock_polling.py`. */
.macro  trap_at_new_period number
        mov     x3, #(PAGE_ADDRESS + PAGE_TIME)
        ldr     x3, [x3]
        and     x3, x3, #(CLOCK_PERIOD_NS - 1)
        ldr     w4, export_watched_cost
        add     x3, x3, x4
        cmp     x3, #(CLOCK_PERIOD_NS)
        mov     x8, #(\number)
        b.hs    trap
.endm

export_clock_gettime:
        trap_at_new_period SYS_clock_gettime
        and     x2, x0, #(CLOCKS - 1)
        mov     x7, #1
        b       now

export_gettimeofday:
        cbz     x0, done
        trap_at_new_period SYS_gettimeofday
        mov     x1, x0
        mov     x2, #(CLOCK_REALTIME)
        mov     x7, #1000

/* Advance the time, and store at x1 what the clock x2 shows: seconds, and the rest in units of x7. */
now:    adr     x3, offsets
        ldr     x2, [x3, x2, lsl #3]
        mov     x3, #(PAGE_ADDRESS + PAGE_TIME)
        ldr     w4, export_read_cost
1:      ldxr    x5, [x3]
        add     x6, x5, x4
        stxr    w0, x6, [x3]
        cbnz    w0, 1b
        add     x2, x2, x5
        add     x2, x2, #(CLOCK_READ_COST_NS)
        ldr     w3, billion
        udiv    x4, x2, x3
        msub    x5, x4, x3, x2
        udiv    x5, x5, x7
        stp     x4, x5, [x1]
done:   mov     x0, #0
        ret

trap:   svc     #0
        ret

export_clock_getres:                    /* one nanosecond */
        cbz     x1, done
        mov     x2, #1
        stp     xzr, x2, [x1]
        b       done

export_getrandom:                       /* The C library then makes the system call. */
        mov     x0, #(-ENOSYS)
        ret

export_syscall:                         /* With this, a new process maps the page. */
        svc     #0

export_read_cost:                       /* A process may get another value for these four bytes. */
        .word   CLOCK_READ_COST_NS
export_watched_cost:                    /* The cost of a read, or 0 if none is to be trapped. */
        .long   0
billion:
        .word   1000000000
        .balign 8
offsets:

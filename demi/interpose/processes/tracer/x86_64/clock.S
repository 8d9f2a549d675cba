/* The functions that replace those of the vDSO, and read the virtual time from the shared page.

   `kernel/clock.py` writes them into each process, followed by what each clock shows at virtual time 0.  */

/* Make the system call instead if this read begins another period; see `clock_polling.py`. */
.macro  trap_at_new_period number
        movabs  PAGE_ADDRESS + PAGE_TIME, %eax
        and     $CLOCK_PERIOD_NS - 1, %eax
        add     export_watched_cost(%rip), %eax
        cmp     $CLOCK_PERIOD_NS, %eax
        mov     $\number, %eax
        jae     trap
.endm

export_clock_gettime:
        trap_at_new_period SYS_clock_gettime
        and     $CLOCKS - 1, %edi
        lea     offsets(%rip), %rdx
        mov     (%rdx, %rdi, 8), %rax
        call    now
        mov     %rax, (%rsi)
        mov     %rdx, 8(%rsi)
        xor     %eax, %eax
        ret

export_gettimeofday:
        test    %rdi, %rdi
        je      1f
        trap_at_new_period SYS_gettimeofday
        mov     offsets(%rip), %rax     /* of CLOCK_REALTIME */
        call    now
        mov     %rax, (%rdi)
        mov     %edx, %eax
        xor     %edx, %edx
        mov     $1000, %ecx
        div     %ecx
        mov     %rax, 8(%rdi)
1:      xor     %eax, %eax
        ret

export_time:
        trap_at_new_period SYS_time
        mov     offsets(%rip), %rax
        call    now
        test    %rdi, %rdi
        je      1f
        mov     %rax, (%rdi)
1:      ret

trap:   syscall
        ret

export_getcpu:                          /* core 0 of NUMA node 0 */
        xor     %eax, %eax
        test    %rdi, %rdi
        je      1f
        mov     %eax, (%rdi)
1:      test    %rsi, %rsi
        je      2f
        mov     %eax, (%rsi)
2:      ret

export_clock_getres:                    /* one nanosecond */
        xor     %eax, %eax
        test    %rsi, %rsi
        je      1f
        mov     %rax, (%rsi)
        movq    $1, 8(%rsi)
1:      ret

export_getrandom:                       /* The C library then makes the system call. */
        mov     $-ENOSYS, %rax
        ret

/* Advance the time, add it to the offset in rax, and return seconds in rax and nanoseconds in rdx. */
now:    mov     $CLOCK_READ_COST_NS, %edx
        .set    export_read_cost, . - 4 /* A process may get another value for these four bytes. */
        movabs  $PAGE_ADDRESS + PAGE_TIME, %rcx
        lock xadd %rdx, (%rcx)
        lea     CLOCK_READ_COST_NS(%rax, %rdx), %rax
        xor     %edx, %edx
        mov     $1000000000, %ecx
        div     %rcx
        ret

export_syscall:                         /* With this, a new process maps the page. */
        syscall
        .balign 8

export_watched_cost:                    /* The cost of a read, or 0 if none is to be trapped. */
        .long   0
        .balign 8
offsets:

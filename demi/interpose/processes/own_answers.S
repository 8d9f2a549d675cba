/* Calls that a program answers itself.  `own_answers.py` has these bytes, and says what they are for.

   A jump in the place of a `syscall` instruction leads here, with the registers of that call; as a system call,
   this changes no others than rax, rcx and r11.  At 0x6fff00000000 is the page that programs share with demi:

     0   the time, in nanoseconds
     8   how many more calls of its turn the thread may answer itself
    16   the descriptor of an epoll that has nothing to tell
    20   a descriptor from which nothing can be read now
    24   the number of the process
    28   1 if it is known to have no child
    32   calls that were answered here, a wait twice: when it began, and when it was over
    40   waits that may still be over here
    48   nothing else happens before this time, if the thread waits; 0: unknown
    56   the same if it only naps

   `rounds.c` says when the last three are set.  */

        .set    PAGE, 0x6fff00000000
        .set    TURN, 200
        .set    NAP, 10000000

        cmp     $281, %eax              /* epoll_pwait */
        je      epoll
        test    %eax, %eax              /* read */
        je      read
        cmp     $35, %eax               /* nanosleep */
        je      sleep
        cmp     $202, %eax              /* futex */
        je      futex
        cmp     $232, %eax              /* epoll_wait */
        je      epoll
        cmp     $230, %eax              /* clock_nanosleep */
        je      clock
        cmp     $45, %eax               /* recvfrom */
        je      read
        cmp     $61, %eax               /* wait4 */
        je      child
        cmp     $39, %eax               /* getpid */
        jne     ask
        movabs  $PAGE, %rcx
        cmpq    $0, 8(%rcx)
        je      ask
        mov     24(%rcx), %eax
        jmp     answered

child:  movabs  $PAGE, %rcx
        cmpq    $0, 8(%rcx)
        je      ask
        cmpl    $0, 28(%rcx)
        je      ask
        mov     $-10, %rax              /* ECHILD */
        jmp     answered

read:   test    %rdx, %rdx              /* it wants nothing */
        je      ask
        movabs  $PAGE, %rcx
        cmpq    $0, 8(%rcx)
        je      ask
        cmp     20(%rcx), %edi
        jne     ask
        mov     $-11, %rax              /* EAGAIN */
        jmp     answered

epoll:  movabs  $PAGE, %rcx
        cmpq    $0, 8(%rcx)
        je      ask
        cmp     16(%rcx), %edi
        jne     ask
        mov     %eax, %r11d
        mov     %r10d, %eax             /* milliseconds */
        test    %eax, %eax
        je      answered
        js      again                   /* it waits for ever */
        cmp     $281, %r11d
        jne     1f
        test    %r8, %r8                /* and for signals */
        jne     again
1:      imul    $1000000, %rax, %rax
        jmp     wait

clock:  test    %esi, %esi              /* it says until when */
        jne     ask
        mov     %eax, %r11d
        mov     %rdx, %rcx
        jmp     time

sleep:  mov     %eax, %r11d
        mov     %rdi, %rcx
        jmp     time

futex:  cmp     $128, %esi              /* FUTEX_WAIT, private */
        jne     ask
        cmp     %edx, (%rdi)
        jne     ask
        mov     %r10, %rcx
        test    %rcx, %rcx              /* it waits for ever */
        je      ask
        mov     %eax, %r11d

time:   cmpl    $0, 4(%rcx)             /* not so many seconds */
        jne     again
        imul    $1000000000, (%rcx), %rax
        add     8(%rcx), %rax
        jle     again
        mov     %rax, %rcx              /* after 60 seconds Go only looks around */
        shr     $32, %rcx
        jne     again
        movabs  $PAGE, %rcx
        cmpq    $0, 8(%rcx)
        je      again
        cmp     $202, %r11d
        je      wait
        cmp     $NAP, %rax
        ja      wait
        add     (%rcx), %rax
        cmp     56(%rcx), %rax
        jmp     2f
wait:   add     (%rcx), %rax
        cmp     48(%rcx), %rax
2:      jae     again
        decq    40(%rcx)
        js      none
        mov     %rax, (%rcx)
        movq    $TURN - 1, 8(%rcx)      /* it is a new turn */
        addq    $2, 32(%rcx)
        xor     %eax, %eax
        cmp     $202, %r11d
        jne     3f
        mov     $-110, %rax             /* ETIMEDOUT */
3:      jmp     *behind(%rip)

none:   incq    40(%rcx)
again:  mov     %r11d, %eax
        jmp     ask

answered:
        decq    8(%rcx)
        incq    32(%rcx)
        jmp     *behind(%rip)
ask:    syscall
        jmp     *behind(%rip)
        .balign 8, 0
behind:                                 /* the address behind the instruction: eight bytes that follow */

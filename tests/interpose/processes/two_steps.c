/* One thread announces and then commits each line of input, while another prints a tick every second. */
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

__attribute__((noinline)) void commit(void) { puts("committed"); }
__attribute__((noinline)) void never_called(void) { puts("never"); }

static void *tick(void *unused) {
    for (;;) {
        sleep(1);
        puts("tick");
    }
}

int main(void) {
    char line[64];
    pthread_t thread;
    setvbuf(stdout, NULL, _IONBF, 0);
    pthread_create(&thread, NULL, tick, NULL);
    while (fgets(line, sizeof line, stdin)) {
        puts("announced");
        commit();
    }
}

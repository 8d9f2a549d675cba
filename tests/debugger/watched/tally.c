/* Adds the numbers that it reads, through a library that it loads late. "0" is added in a child. */
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

struct tally { long total; int count; } tallies[2];

static void add(struct tally *tally, int amount) {
    int (*weigh)(int) = dlsym(dlopen("./libweights.so", RTLD_NOW), "weigh");

    if (amount > 5)
        amount = weigh(amount);
    tally->total += amount;
    tally->count++;
}

int main(void) {
    for (int amount; scanf("%d", &amount) == 1;) {
        int is_child = !amount && !fork();
        for (int turn = 0; turn < (amount == 99 ? 1000000 : 1); turn++)
            add(&tallies[amount % 2], is_child ? 4 : amount);
        if (is_child) _exit(0);
        wait(0);
        printf("%ld %ld\n", tallies[0].total, tallies[1].total);
        fflush(stdout);
    }
}

#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

struct account { int balance; char name[4]; };
static struct account all[2] = {{100, "ann"}, {100, "bob"}};
static int given; __thread int gifts = 1; /* On arm64, gdb finds no static one. */

int twice(int n) { return 2 * n; }

static void give(int who, int amount) {
    all[who].balance += amount;
    given = twice(amount); gifts++;
}

int main(void) {
    char line[64];
    setvbuf(stdout, NULL, _IOLBF, 0);
    while (fgets(line, sizeof line, stdin)) {
        int amount = atoi(line + 2);
        switch (line[0]) {
        case 'g':
            give(0, amount);
            printf("ann %d\n", all[0].balance);
            break;
        case 'f':
            if (!fork()) {
                give(1, amount);
                printf("bob %d\n", all[1].balance);
                _exit(0);
            }
            wait(NULL);
            break;
        case 's':
            system("echo shell");
            break;
        case 'c':
            printf("%d\n", *(int *)(long)amount);
            break;
        case 'e':
            exit(amount);
        case 'a':
            abort();
        }
    }
    return 0;
}

/* computing ROUNDS [early]: computes without system calls, and prints a random number at every line of input.
   With a second argument, it draws one at its start, too. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

int main(int count, char **words) {
    volatile unsigned long number = 0;
    char line[80];
    write(1, "starting\n", 9);
    if (count > 2) getrandom((void *)&number, 8, 0);
    for (long round = atol(words[1]); round; round--) number = number * 31 + 7;
    while (read(0, line, sizeof line) > 0) {
        getrandom((void *)&number, 4, 0);
        dprintf(1, "%lx\n", number);
    }
}

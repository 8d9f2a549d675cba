/* Has fields of which gdb reads too many or too few bytes. */
#include <stdio.h>

#define SUM 1 + 2

struct node {
    unsigned voted : 1, term : 15;
    char id[4], name[16];
    int match[200], fixed[200];
} node = {.name = "n1"};

static void raise_term(void) {
    node.term += 5;
}

int main(void) {
    for (int index = 0; index < 200; index++)
        node.match[index] = node.fixed[index] = index;
    for (int round; scanf("%d", &round) == 1;) {
        node.voted ^= 1; // start
        node.id[1] = round;
        raise_term();
        for (int turn = 0; turn < 3; turn++)
            node.match[150]++; // loop
    }
}

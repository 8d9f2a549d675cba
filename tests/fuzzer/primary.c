/* A cluster whose primary changes with the time of the last input, and which sends heartbeats to the others.
   Its bug: the primary fails if it gets "poke" twice within a second. Usage: primary INDEX ADDRESS... */
#include <arpa/inet.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static long milliseconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

int main(int count, char **words) {
    int own = atoi(words[1]), primary = 0, term = 0, udp = socket(AF_INET, SOCK_DGRAM, 0);
    long next_beat = 0, last_poke = -10000;
    struct sockaddr_in address = {AF_INET, htons(7000)};
    bind(udp, (struct sockaddr *)&address, sizeof address);
    setvbuf(stdout, NULL, _IONBF, 0);
    for (;;) {
        struct pollfd ready[] = {{0, POLLIN}, {udp, POLLIN}};
        int message[2];
        char line[64] = {0};
        long wait = next_beat - milliseconds();
        poll(ready, 2, primary != own ? -1 : wait < 0 ? 0 : wait);
        int is_due = primary == own && milliseconds() >= next_beat;
        if (ready[1].revents && read(udp, message, sizeof message) > 0 && message[0] > term)
            term = message[0], primary = message[1];
        if (ready[0].revents && read(0, line, sizeof line - 1) > 0 && primary == own) {
            if (!strncmp(line, "move", 4))
                term++, primary = (own + 1 + milliseconds() % 2) % 3, is_due = 1;
            else if (milliseconds() - last_poke < 1000 && term > 0)
                puts("FAILED");
            else
                last_poke = milliseconds();
        }
        for (int other = 0; is_due && other < count - 2; other++) {
            address.sin_addr.s_addr = inet_addr(words[2 + other]);
            message[0] = term, message[1] = primary, next_beat = milliseconds() + 100;
            if (other != own)
                sendto(udp, message, sizeof message, 0, (struct sockaddr *)&address, sizeof address);
        }
    }
}

/* call NUMBER ARGUMENT...: make a system call, and print its errno. An argument is a number, `@` for a
   buffer of zeros, `watch` for an inotify instance, `socket` for a Unix socket of datagrams,
   `unix:PATH` for the address of one, or else a text. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

int main(int count, char **words) {
    static char buffer[4096];
    static struct sockaddr_un address = {AF_UNIX};
    long a[7] = {0};
    for (int i = 1; i < count; i++) {
        char *end;
        a[i - 1] = strtol(words[i], &end, 0);
        if (!strcmp(words[i], "watch")) a[i - 1] = inotify_init();
        else if (!strcmp(words[i], "socket")) a[i - 1] = socket(AF_UNIX, SOCK_DGRAM, 0);
        else if (sscanf(words[i], "unix:%107s", address.sun_path) == 1) a[i - 1] = (long)&address;
        else if (*end) a[i - 1] = (long)(strcmp(words[i], "@") ? words[i] : buffer);
    }
    printf("%d\n", syscall(a[0], a[1], a[2], a[3], a[4], a[5], a[6]) < 0 ? errno : 0);
}

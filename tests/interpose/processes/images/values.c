/* A set in one file, served over UDP. Without an argument, it rewrites that file in place. */
#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

int main(int count, char **arguments) {
    static char values[60000] = "ok", request[99];
    struct sockaddr_in address = {AF_INET, htons(7000)};
    socklen_t length = sizeof address;
    int link = socket(AF_INET, SOCK_DGRAM, 0);
    FILE *file = fopen("/values", "r");
    if (file && fgets(values, sizeof values, file)) fclose(file);
    bind(link, (void *)&address, length);
    for (;;) {
        request[recvfrom(link, request, 98, 0, (void *)&address, &length)] = 0;
        if (strcmp(request, "read")) {
            strcat(strcat(values, " "), request);
            const char *draft = count > 1 ? "/draft" : "/values";
            if (!(file = fopen(draft, "w")) || fputs(values, file) < 0 || fclose(file)) return 1;
            if (count > 1 && rename(draft, "/values")) return 1;
        }
        sendto(link, values, strlen(values), 0, (void *)&address, length);
    }
}

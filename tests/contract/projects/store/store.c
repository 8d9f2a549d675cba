/* A durable set of values on UDP. Its argument selects one defect. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static char values[60000];
static const char *defect;

static int has_defect(const char *name) {
    return strcmp(defect, name) == 0;
}

static int save(void) {
    int file = open("draft", O_WRONLY | O_CREAT | O_TRUNC, 0600);
    if (file < 0) return 0;
    int is_whole = write(file, values, strlen(values)) == strlen(values);
    close(file);
    if (!is_whole && !has_defect("error")) return 0;
    if (has_defect("kill")) unlink("values");
    while (rename("draft", "values")) {}
    return 1;
}

int main(int count, char **words) {
    defect = words[1];
    int is_restart = read(open("values", O_RDONLY), values, sizeof values - 1) > 0, format = 1;
    if (is_restart && has_defect("scenario"))
        values[0] = 0;
    if (is_restart && has_defect("state"))
        format = 2;
    struct sockaddr_in peer = {AF_INET, htons(7000)};
    int port = socket(AF_INET, SOCK_DGRAM, 0);
    bind(port, (void *)&peer, sizeof peer);
    for (;;) {
        char request[32] = "", *response = request;
        socklen_t size = sizeof peer;
        recvfrom(port, request, 31, 0, (void *)&peer, &size);
        if (request[0] == 'r') response = values;
        if (request[0] == 'f') sprintf(request, "%d", format);
        if (request[0] == 'v' && has_defect("background"))
            values[0] = 0;
        if (request[0] == ' ') {
            strcat(values, request);
            if (!save()) return 1;
        }
        sendto(port, response, strlen(response), 0, (void *)&peer, size);
    }
}

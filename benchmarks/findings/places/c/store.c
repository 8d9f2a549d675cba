/* Registers on one server, in a binary log that is compacted. A request is "KEY" or "KEY VALUE". */
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct record { char key[12]; unsigned value; };
static struct record table[4096];
static int keys, appended, log_fd;

static struct record *find(const char *key) {
    for (int i = 0; i < keys; i++)
        if (!strcmp(table[i].key, key)) return &table[i];
    strcpy(table[keys].key, key);
    return &table[keys++];
}

static void open_log(void) { log_fd = open("log", O_RDWR | O_CREAT | O_APPEND, 0644); }

static void replay(void) {
    struct record one;
    while (read(log_fd, &one, sizeof one) == sizeof one) find(one.key)->value = one.value;
}

static void compact(void) {
    int fd = open("log.new", O_WRONLY | O_CREAT | O_TRUNC, 0644);
    for (int i = 0; i < keys; i++)
        if (table[i].value) write(fd, &table[i], sizeof *table);
    fsync(fd);
    close(fd);
    rename("log.new", "log");
    close(log_fd); open_log();
    fsync(log_fd);
    appended = 0;
}

static void put(const char *key, unsigned value) {
    struct record *one = find(key);
    one->value = value;
    write(log_fd, one, sizeof *one);
    fsync(log_fd);
    if (++appended >= 8) compact();
}

static int handle(char *text) {
    char key[12];
    unsigned value;
    if (sscanf(text, "%11s %u", key, &value) == 2) put(key, value);
    return sprintf(text, "%u", find(key)->value);
}

int main(void) {
    open_log();
    replay();
    int server = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in address = {AF_INET, htons(8000)};
    bind(server, (void *)&address, sizeof address);
    for (;;) {
        char text[100] = "";
        socklen_t size = sizeof address;
        recvfrom(server, text, 99, 0, (void *)&address, &size);
        sendto(server, text, handle(text), 0, (void *)&address, size);
    }
}

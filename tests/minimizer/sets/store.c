/* The store of store.py, in the mode "skips". */
#include <arpa/inet.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

static char values[60000];
static int file, length;

void load(void) {
    length = read(file, values, sizeof values);
    if (length > 0)
        memset(values, ' ', strcspn(values, " "));
}

int main(void)
{
    struct sockaddr_in address = {AF_INET, htons(7000)};
    socklen_t size = sizeof address;
    int port = socket(AF_INET, SOCK_DGRAM, 0);
    file = open("values", O_RDWR | O_CREAT | O_APPEND, 0600);
    load();
    bind(port, (struct sockaddr *)&address, size);
    for (;;) {
        int count = recvfrom(port, values + length, 100, 0, (struct sockaddr *)&address, &size);
        if (values[length] != '?')
            length += write(file, values + length, count);
        sendto(port, values, length, 0, (struct sockaddr *)&address, size);
    }
}

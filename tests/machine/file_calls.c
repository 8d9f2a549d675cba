/* file_calls FOLDER FIRST COUNT: makes a seeded sequence of calls in each of the folders FOLDER/SEED, and
   prints every result. All of these folders begin with the same files. */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CALLS = 40, SLOTS = 3 };
#define PICK(list) list[rand() % (sizeof list / sizeof *list)]
static const char *names[] = {"a", "a", "hard", "b", "link", "new", "d", "d", "d/f", "d/new", "d/e",
                              "d/e/f", "d/../b", "empty", "empty/new", "new/f", "door/f", "f", "e"};
static const int modes[] = {O_RDONLY, O_RDONLY, O_RDONLY, O_RDWR, O_RDWR | O_CREAT, O_WRONLY | O_APPEND,
                            O_RDWR | O_TRUNC, O_RDWR | O_CREAT | O_EXCL};
static const int locks[] = {LOCK_EX, LOCK_EX, LOCK_SH, LOCK_UN};
static char home[4096], text[4096];
static int files[SLOTS];
static ino_t inodes[SLOTS];

static int show(const char *call, long result) {
    printf("%s: %s", call, result < 0 ? strerror(errno) : "ok");
    return result >= 0;
}

static void show_path(void) { printf(" %s", strstr(text, home) == text ? text + strlen(home) : text); }

static void show_status(struct stat *status) {
    printf(" %o", status->st_mode);
    if (S_ISREG(status->st_mode)) printf(" %ld bytes, %ld links", status->st_size, (long)status->st_nlink);
}

static void list(int file) {
    DIR *folder = fdopendir(file);
    unsigned sum = 0;
    if (!show("list", folder ? 0 : -1)) return (void)close(file);
    rewinddir(folder);
    for (struct dirent *entry; (entry = readdir(folder));)
        if (*entry->d_name != '.') sum += 1000 + *entry->d_name * strlen(entry->d_name) + entry->d_type;
    printf(" %u", sum);
    closedir(folder);
}

static void keep(int slot, int file) {
    struct stat status;
    if (!show("open", file)) return;
    close(files[slot]);
    fstat(files[slot] = file, &status);
    inodes[slot] = status.st_ino;
}

static void call(void) {
    char path[4200], other[4200];
    const char *name = PICK(names), *second = PICK(names);
    int slot = rand() % SLOTS, file = files[slot], how = rand() % 6, at = how ? AT_FDCWD : files[0];
    struct stat status;
    struct flock range = {rand() % 2 ? F_RDLCK : F_WRLCK};
    sprintf(path, "%s%s%s", how > 2 ? home : "", how > 2 ? "/" : "", name);
    sprintf(other, "%s/%s", home, second);
    memset(text, 0, sizeof text);
    printf("[%s%s %s #%d] ", how > 2 ? "/" : how ? "" : "#0/", name, second, slot);
    switch (rand() % 30) {
    case 0: if (show("read", read(file, text, 2))) printf(" %s", text); break;
    case 1: if (show("pread", pread(file, text, 99, 0))) printf(" %s", text); break;
    case 2: show("write", write(file, "xy", 2)); break;
    case 3: show("unlink", unlinkat(at, path, 0)); break;
    case 4: show("rmdir", unlinkat(at, path, AT_REMOVEDIR)); break;
    case 5: show("mkdir", mkdirat(at, path, 0755)); break;
    case 6: case 7: show("rename", renameat(at, path, AT_FDCWD, other)); break;
    case 8: show("link", linkat(at, path, AT_FDCWD, other, 0)); break;
    case 9: show("symlink", symlinkat(strchr(second, '.') ? "b" : second, at, path)); break;
    case 10: show("truncate", truncate(path, 1)); break;
    case 11: show("flock", flock(file, PICK(locks) | LOCK_NB)); break;
    case 12: show("lock", fcntl(file, F_OFD_SETLK, &range)); break;
    case 13: show("fchmod", fchmod(file, 0700)); break;
    case 14: show("chdir", how ? chdir(path) : fchdir(file)); break;
    case 15: if (show("getcwd", getcwd(text, sizeof text) ? 0 : -1)) show_path(); break;
    case 16: list(how < 3 ? dup(file) : open(other, O_RDONLY)); break;
    case 17: printf("dup, "); keep(slot, dup(files[0])); break;
    case 18: if (show("stat", fstatat(at, path, &status, slot ? 0 : AT_SYMLINK_NOFOLLOW))) show_status(&status); break;
    case 19: show("fsync", fsync(file)); break;
    case 20:
        if (!show("fstat", fstat(file, &status))) break;
        show_status(&status);
        if (S_ISREG(status.st_mode) && status.st_ino != inodes[slot]) printf(" with another inode");
        break;
    case 21:
        sprintf(path, "/proc/self/fd/%d", file);
        if (show("name", readlink(path, text, sizeof text - 1))) show_path();
        break;
    default: how = PICK(modes); printf("%o, ", how); keep(slot, openat(at, path, how, 0644));
    }
}

int main(int count, char **words) {
    umask(022);
    for (int seed = atoi(words[2]); seed < atoi(words[2]) + atoi(words[3]); seed++) {
        sprintf(home, "%s/%d", words[1], seed);
        if (chdir(home)) return 1;
        srand(seed);
        for (int slot = 0; slot < SLOTS; slot++) files[slot] = 400;
        for (int index = 0; index < CALLS; index++) call(), printf("; ");
        for (int slot = 0; slot < SLOTS; slot++) close(files[slot]);
        puts("");
    }
}

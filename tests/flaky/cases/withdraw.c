/* The defect: the balance is checked and changed in two locked sections. -DFIXED makes them one. */
#include <assert.h>
#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int balance = 10;

static void *withdraw(void *unused) {
    pthread_mutex_lock(&lock);
    int has_enough = balance >= 10;
#ifndef FIXED
    pthread_mutex_unlock(&lock);
    pthread_mutex_lock(&lock);
#endif
    balance -= has_enough ? 10 : 0;
    pthread_mutex_unlock(&lock);
    return unused;
}

int main(void) {
    pthread_t threads[2];
    for (int i = 0; i < 2; i++) pthread_create(&threads[i], 0, withdraw, 0);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], 0);
    assert(balance == 0);
    return 0;
}

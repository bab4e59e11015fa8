/* Threads that help with a batch and then wait for the next. Internal to the core. */
#ifndef PYCHAIN_ED25519_HELPERS_H
#define PYCHAIN_ED25519_HELPERS_H

#include <stdatomic.h>

enum { MOST_HELPERS = 63 };

/* Work that any number of threads may join. Each thread calls `run` once, which returns when no work is left. */
struct task {
    void (*run)(void *context);
    void *context;
    /* The remaining fields are private to helpers.c. */
    unsigned wanted;    /* helpers that may still join */
    atomic_uint active; /* helpers that have joined and not yet returned */
    struct task *next;
};

/* Call this once, before helpers_run. It resets the pool in a forked child, which inherits no threads. */
void helpers_init(void);

/* Runs the task on the calling thread and on up to `helpers` others, and returns when all have finished. If a thread
 * cannot be started, the others do its work. Any number of threads may call this function at once. */
void helpers_run(struct task *task, unsigned helpers);

#endif

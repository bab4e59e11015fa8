/* Batches on the kernel in use and several threads. Internal to the core. */
#ifndef PYCHAIN_ED25519_SIGNATURES_H
#define PYCHAIN_ED25519_SIGNATURES_H

#include "verify.h"

/* Verifies the whole batch on up to `threads` threads. 0 means one thread per core. */
void verify_all(struct signature_batch batch, unsigned threads);

#endif

/* Stores which SHA-256 kernels are in use. */
#include "kernels.h"

#include <stdatomic.h>

static _Atomic(const struct sha256_kernel *) in_use, rolling_in_use;

const struct sha256_kernel *sha256_kernel(void)
{
    return atomic_load_explicit(&in_use, memory_order_relaxed);
}

const struct sha256_kernel *sha256_rolling_kernel(void)
{
    return atomic_load_explicit(&rolling_in_use, memory_order_relaxed);
}

void sha256_use(const struct sha256_kernel *kernel, const struct sha256_kernel *rolling)
{
    atomic_store(&in_use, kernel);
    atomic_store(&rolling_in_use, rolling);
}

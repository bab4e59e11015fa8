/* Stubs for the AVX-512 kernels on a CPU that lacks AVX-512. Code that cannot run need not be built with sanitizers. */
#include "ed25519/ed25519.h"
#include "sha256/kernels.h"

const struct sha256_kernel SHA256_AVX512 = {.needs = ~0u}, SHA256_AVX512_SERIAL = {.needs = ~0u};
const struct sha256_kernel SHA256_AVX512_SHANI = {.needs = ~0u};
const struct sha256_kernel SHA256_AVX512_BOTH = {.needs = ~0u}, SHA256_AVX512_HALF = {.needs = ~0u};
const struct ed25519_kernel ED25519_IFMA = {.needs = ~0u};

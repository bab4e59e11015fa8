/* Declares the SHA-256 kernels, and the functions that select one. Internal to the core. */
#ifndef PYCHAIN_KERNELS_H
#define PYCHAIN_KERNELS_H

#include "cpu.h"
#include "sha256.h"

extern const struct sha256_kernel SHA256_PORTABLE;
#ifdef PYCHAIN_X86
enum { SHA_ROUNDS = 61 }; /* sha256rnds2 instructions per nonce: 30 in hash 1, and 31 in hash 2 */
extern const struct sha256_kernel SHA256_SHANI_STREAMS, SHA256_AVX2, SHA256_AVX512, SHA256_AVX512_SERIAL;
#endif
#ifdef __x86_64__
/* These need the 16 registers that 32-bit programs do not have. Both search with sha256_shani_scan. */
extern const struct sha256_kernel SHA256_SHANI, SHA256_AVX512_SHANI;
uint64_t sha256_shani_scan(const struct search_job *jobs, size_t versions, uint32_t first, uint64_t batches,
                           uint32_t *candidates);
#endif
#ifdef PYCHAIN_ARM64
extern const struct sha256_kernel SHA256_ARMV8;
#endif

/* Return the kernel in use, and the kernel for searches with several versions. A caller reads its kernel once and keeps
 * using it, even if another thread selects a different one. */
const struct sha256_kernel *sha256_kernel(void);
const struct sha256_kernel *sha256_rolling_kernel(void);

/* Selects the kernels that all threads use from now on. Only dispatch.c calls this. */
void sha256_use(const struct sha256_kernel *kernel, const struct sha256_kernel *rolling);

#endif

/* Replaces the instructions of AVX-512 F by those of the library SIMDe, so that a CPU with only AVX2 and FMA can test
 * the kernels in avx512.c and ifma.c. Pass this file to the compiler with -include, together with -mavx2 and -mfma. */
#define SIMDE_ENABLE_NATIVE_ALIASES
#include <simde/x86/avx512.h>

/* The system's headers come first, because they need the real __asm__. */
#include <stdio.h>
#include <stdlib.h>

#include "cpu.h"

#define CPU_AVX512F 0
#define target(features) target("avx2,fma")
#define __asm__(...) /* no register holds eight lanes */
#define always_inline unused /* with every field operation inlined, the emulation takes a minute to compile */

/* SIMDe 0.7 lacks the next two instructions, so they follow Intel's definitions of vpermq and vshufi64x2. */
static inline __m512i emulated_permutex(__m512i a, int order)
{
    __m512i result;

    for (int i = 0; i < 8; i++)
        result[i] = a[i / 4 * 4 + (order >> i % 4 * 2 & 3)];
    return result;
}

static inline __m512i emulated_shuffle(__m512i a, __m512i b, int order)
{
    __m512i result;

    for (int i = 0; i < 8; i++)
        result[i] = (i < 4 ? a : b)[(order >> i / 2 * 2 & 3) * 2 + i % 2];
    return result;
}

#undef _mm512_permutex_epi64
#undef _mm512_shuffle_i64x2
#define _mm512_permutex_epi64 emulated_permutex
#define _mm512_shuffle_i64x2 emulated_shuffle

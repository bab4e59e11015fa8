/* Replaces the instructions of AVX-512 F by those of the library SIMDe, so that a CPU with only AVX2 and FMA can test
 * the kernel in avx512.c. Pass this file to the compiler with -include, together with -mavx2 and -mfma. */
#define SIMDE_ENABLE_NATIVE_ALIASES
#include <simde/x86/avx512.h>

/* The system's headers come first, because they need the real __asm__. */
#include <stdio.h>
#include <stdlib.h>

#include "cpu.h"

#define CPU_AVX512F 0
#define target(features) target("avx2,fma")
#define __asm__(...) /* no register holds eight lanes */

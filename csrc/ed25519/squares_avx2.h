/* Runs of squarings in the field of field.h, four elements at a time in AVX2. Internal to the core.
 *
 * Each limb of 51 bits becomes one of 26 and one of 25 (Bernstein 2006), since a lane multiplies 32 by 32 bits.
 * Bounds: even limbs stay below 2^26, odd ones below 2^25 + 2^10; a `product` of field.h begins within them.
 *   - The largest factor is 38 times an odd limb or 19 times an even one, below 2^30.3.
 *   - Column 0, the largest, is below (1 + 4 * 19 + 5 * 38 / 4) * 2^52.01 < 2^59, so no carry reaches 2^34.
 *   - Column 9 has no factor 19: it is below 10 * 2^51.01 + 2^34, its carry below 2^29.4, and 19 times that below 2^33.7.
 *   - So the second carries, out of limbs 0 and 4, are below 2^9, and the result has limbs below 2^52: an `element`.
 */
#ifndef PYCHAIN_ED25519_SQUARES_AVX2_H
#define PYCHAIN_ED25519_SQUARES_AVX2_H

#include <immintrin.h>

#include "field.h"

#define FIELD_HAS_SQUARES
#define AVX2_TARGET __attribute__((target("avx2")))
#define EVERY_HALF(i) _Pragma("GCC unroll 10") for (int i = 0; i < HALVES; i++)

enum { WAYS = 4, HALVES = 2 * LIMBS, EVEN_BITS = 26 };

typedef uint64_t four __attribute__((vector_size(8 * WAYS)));

AVX2_TARGET static inline four times(four a, four b)
{
    return (four)_mm256_mul_epu32((__m256i)a, (__m256i)b);
}

AVX2_TARGET static inline four times_19(four a)
{
    return times(a, (four){19, 19, 19, 19});
}

AVX2_TARGET static inline void carry_from(four limbs[HALVES], int i)
{
    const int bits = EVEN_BITS - i % 2;
    const four carry = limbs[i] >> bits;

    limbs[i] &= ((uint64_t)1 << bits) - 1;
    limbs[(i + 1) % HALVES] += i + 1 < HALVES ? carry : times_19(carry);
}

/* The product of limbs i and j is added to column i + j. It is doubled if i and j differ, doubled again if both are
 * odd, and multiplied by 19 if the column wraps around. */
AVX2_TARGET static inline void square_four(four limbs[HALVES])
{
    four columns[HALVES] = {{0}};

    EVERY_HALF(i) {
        CHECK_LIMBS(limbs[i], i % 2 ? TWO_TO(25) + TWO_TO(10) : TWO_TO(EVEN_BITS));
        EVERY_HALF(j) {
            if (j < i)
                continue;
            const four left = i < j ? limbs[i] + limbs[i] : limbs[i];
            const four right = i + j < HALVES ? limbs[j] : times_19(limbs[j]);

            columns[(i + j) % HALVES] += times(left, i & j & 1 ? right + right : right);
            __asm__("" : "+x"(columns[(i + j) % HALVES])); /* summed in this order, the columns stay in registers */
        }
    }
    CHECK_LIMBS(columns, TWO_TO(59));
    EVERY_HALF(i) { /* two carry chains in parallel */
        if (i <= 4)
            carry_from(columns, i);
        if (i <= 6)
            carry_from(columns, (i + 4) % HALVES);
    }
    EVERY_HALF(i) {
        limbs[i] = columns[i];
    }
}

/* Computes x^(2^count) for each of `ways` products. */
AVX2_TARGET static void fe_square_times(fe *x, int ways, int count)
{
    four limbs[HALVES];

    EVERY_HALF(i) {
        const four whole = {x[0].v[i / 2], x[ways > 1].v[i / 2], x[ways > 2 ? 2 : 0].v[i / 2], x[ways - 1].v[i / 2]};

        limbs[i] = i % 2 ? whole >> EVEN_BITS : whole & ((1u << EVEN_BITS) - 1);
    }
    while (count-- > 0)
        square_four(limbs);
    EVERY_HALF(i) {
        const four whole = limbs[i & ~1] + (limbs[i | 1] << EVEN_BITS);

        for (int w = 0; i % 2 == 0 && w < ways; w++)
            x[w].v[i / 2] = whole[w];
    }
}

#endif

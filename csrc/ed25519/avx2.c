/* The portable kernel, with its exponentiations computed four at a time in AVX2. They are nearly half the cost of a
 * batch, and more than half of a strict batch. Sums stay scalar, because their additions access the buckets in random
 * order. */
#include "cpu.h"
#include "scalar.h"

#if defined(PYCHAIN_X86) && defined(__SIZEOF_INT128__)

#include "squares_avx2.h"

#include "points.h"

/* A single point is faster in scalar code. */
static void decompress_any(struct ed25519_affine *points, uint8_t *valid, const uint8_t *const *encodings, size_t count)
{
    (count > 1 ? decompress_all : ED25519_PORTABLE.decompress)(points, valid, encodings, count);
}

static size_t work_size(size_t longs, size_t shorts)
{
    return ED25519_PORTABLE.work_size(longs, shorts);
}

static void sum(struct ed25519_point *out, const struct ed25519_affine *points, const struct ed25519_term *terms,
                size_t longs, size_t shorts, void *work)
{
    ED25519_PORTABLE.sum(out, points, terms, longs, shorts, work);
}

static void single(struct ed25519_point *out, const struct ed25519_single *equation)
{
    ED25519_PORTABLE.single(out, equation);
}

const struct ed25519_kernel ED25519_AVX2 = {
    .name = "ed25519:avx2",
    .needs = CPU_AVX2,
    .worthwhile = 4,
    .chunk = 2048,
    .decompress = decompress_any,
    .in_prime_group = in_prime_group_all,
    .hash = sha512_hash,
    .work_size = work_size,
    .sum = sum,
    .single = single,
};

#else
typedef int not_empty; /* ISO C requires at least one declaration */
#endif

/* SHA-256 in 8 lanes of AVX2. */
#include "cpu.h"

#ifdef PYCHAIN_X86

#include <immintrin.h>

#include "kernels.h"

#if defined(__clang__)
#define TARGET [[gnu::target("avx2")]]
#else
/* The code of a search exceeds every cache of decoded instructions, so its size in bytes limits the rate. GCC makes it
 * shorter if it computes the values in the order of the generated code, and if it loads constants from memory, as it does
 * for a CPU that is slow to move them from integer registers. */
#pragma GCC optimize("no-tree-ter")
#define TARGET [[gnu::target("avx2,tune=btver2")]]
#endif
constexpr int LANES = 8;
/* Use C operators where possible, because each intrinsic is a function that the compiler must inline, thousands of
 * times. */
typedef uint32_t V [[gnu::vector_size(4 * LANES)]];

#define ADD(x, y) ((x) + (y))
#define SET(x) ((V)_mm256_set1_epi32((int)(x)))
#define ROTR(x, n) ((x) >> (n) ^ (x) << (32 - (n)))
#define BIG0(x) (ROTR(x, 2) ^ ROTR(x, 13) ^ ROTR(x, 22))
#define BIG1(x) (ROTR(x, 6) ^ ROTR(x, 11) ^ ROTR(x, 25))
/* These are ROTR(x, 7) ^ ROTR(x, 18) ^ x >> 3 and ROTR(x, 17) ^ ROTR(x, 19) ^ x >> 10, with the shifts of each
 * direction nested. That takes as many operations, but is faster on Zen 3. The longer chain does no harm,
 * because the schedule is computed early. */
#define SMALL0(x) ((((x) >> 11 ^ (x)) >> 4 ^ (x)) >> 3 ^ ((x) << 11 ^ (x)) << 14)
#define SMALL1(x) ((((x) >> 2 ^ (x)) >> 7 ^ (x)) >> 10 ^ ((x) << 2 ^ (x)) << 13)
#define CH(x, y, z) ((z) ^ ((x) & ((y) ^ (z))))
/* y ^ z is x ^ y of the previous round, which the compiler keeps. */
#define MAJ(x, y, z) ((y) ^ (((x) ^ (y)) & ((y) ^ (z))))

#define RAMP() ((V){0, 1, 2, 3, 4, 5, 6, 7})
#define BYTES _mm_set_epi64x(0x0c0d0e0f08090a0b, 0x0405060700010203)
#define BYTE_SWAP(x) ((V)_mm256_shuffle_epi8((__m256i)(x), _mm256_broadcastsi128_si256(BYTES)))
#define MASK(x) (uint32_t)_mm256_movemask_ps(_mm256_castsi256_ps((__m256i)(x)))
#define AT_MOST(x, y) MASK((x) <= (y))
#define EQUAL(x, y) MASK((x) == (y))
#define LOW32(x, y) ((V)_mm256_unpacklo_epi32((__m256i)(x), (__m256i)(y)))
#define HIGH32(x, y) ((V)_mm256_unpackhi_epi32((__m256i)(x), (__m256i)(y)))
#define LOW64(x, y) ((V)_mm256_unpacklo_epi64((__m256i)(x), (__m256i)(y)))
#define HIGH64(x, y) ((V)_mm256_unpackhi_epi64((__m256i)(x), (__m256i)(y)))
#define GET_PIECES(p, j, at) get_pieces((p)[j] + (at), (p)[(j) + 4] + (at))
#define PUT_PIECES(p, j, at, x) put_pieces((p)[j] + (at), (p)[(j) + 4] + (at), (__m256i)(x))

TARGET static inline V get_pieces(const uint8_t *a, const uint8_t *b)
{
    const __m128i low = _mm_loadu_si128((const __m128i *)a), high = _mm_loadu_si128((const __m128i *)b);

    return (V)_mm256_inserti128_si256(_mm256_castsi128_si256(low), high, 1);
}

TARGET static inline void put_pieces(uint8_t *a, uint8_t *b, __m256i x)
{
    _mm_storeu_si128((__m128i *)a, _mm256_castsi256_si128(x));
    _mm_storeu_si128((__m128i *)b, _mm256_extracti128_si256(x, 1));
}

#include "lanes.h"
#include "generated/operations.h"

const struct sha256_kernel SHA256_AVX2 = {
    .name = "sha256:avx2",
    .needs = CPU_AVX2,
    .lanes = LANES,
    .worthwhile = 3, /* compared with the portable code, because few CPUs with SHA extensions use this kernel */
    .many = many,
    .pairs = pairs,
    .subtrees = subtrees,
    .scan_lanes = LANES,
    .unit = UNIT_AVX2,
    .operations = AVX2_OPERATIONS,
    .scan = scan,
};

#else
typedef int not_empty; /* ISO C requires at least one declaration */
#endif

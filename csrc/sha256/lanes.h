/* Nonce search and multi-message hashing for one instruction set, with LANES words in parallel.
 *
 * Each includer defines, for its vector type V of LANES 32-bit words:
 *   TARGET                          the function attribute that allows its instructions
 *   ADD SET BIG0 BIG1 SMALL0 SMALL1 CH MAJ   what the generated code calls
 *   RAMP()                          0, 1, 2, ... in the lanes
 *   BYTE_SWAP(x)                    each word with its bytes reversed
 *   AT_MOST(x, y)                   bit mask of the lanes where x <= y, unsigned
 *   GET_PIECES(p, j, at)            16 bytes at p[j] + at, at p[j + 4] + at, ..., one after the other
 *   PUT_PIECES(p, j, at, x)         the reverse of GET_PIECES
 *   EQUAL(x, y)                     bit mask of the lanes where x = y
 *   LOW32 HIGH32 LOW64 HIGH64       unpack within each 16 bytes, as SSE2's punpck instructions
 */
#include <string.h>

#include "sha256.h"

enum { STAGE = 256 / LANES }; /* batches that pass hash 1 before hash 2 runs, which is 8 KB of digests */

#if defined(__GNUC__) && !defined(__clang__)
/* GCC would rebalance the long sums and so lengthen the critical path that the generator's order keeps short. */
#pragma GCC optimize("no-tree-reassoc", "no-schedule-insns2", "no-tree-pre", "no-tree-pta")
#endif

#include "rounds.h"

#define LANE_FUNCTION TARGET [[gnu::always_inline]] static inline

/* A 4 by 4 transposition in each group of 16 bytes. */
LANE_FUNCTION void transpose(V *a, V *b, V *c, V *d)
{
    const V ab_low = LOW32(*a, *b), ab_high = HIGH32(*a, *b), cd_low = LOW32(*c, *d), cd_high = HIGH32(*c, *d);

    *a = LOW64(ab_low, cd_low);
    *b = HIGH64(ab_low, cd_low);
    *c = LOW64(ab_high, cd_high);
    *d = HIGH64(ab_high, cd_high);
}

/* Loads word t of each lane's block into w[t]. */
LANE_FUNCTION void load_blocks(V w[16], const uint8_t *const block[LANES])
{
    for (int t = 0; t < 16; t += 4) {
        for (int j = 0; j < 4; j++)
            w[t + j] = BYTE_SWAP(GET_PIECES(block, j, 4 * t));
        transpose(&w[t], &w[t + 1], &w[t + 2], &w[t + 3]);
    }
}

/* Stores each lane's digest at its own address. s[t] holds word t of all digests. */
LANE_FUNCTION void store_digests(uint8_t *const out[LANES], V s[8])
{
    for (int t = 0; t < 8; t += 4) {
        transpose(&s[t], &s[t + 1], &s[t + 2], &s[t + 3]);
        for (int j = 0; j < 4; j++)
            PUT_PIECES(out, j, 4 * t, BYTE_SWAP(s[t + j]));
    }
}

TARGET static void fold_blocks(V s[8], const uint8_t *const block[LANES])
{
    V w[16];

    load_blocks(w, block);
    fold_words(s, w);
}

/* Compresses the padding block of a 64-byte message into the state. */
TARGET static void fold_padding(V s[8])
{
    STATE_TO_VARIABLES;

    for (const uint32_t *wk = PADDING_64_WK; wk != PADDING_64_WK + 64; wk += 8)
        EIGHT_ROUNDS(KNOWN, 0);
    ADD_VARIABLES_TO_STATE;
}

#define PUT_DIGEST(digest)                                              \
    do {                                                                \
        digest[0] = d0, digest[1] = d1, digest[2] = d2, digest[3] = d3; \
        digest[4] = d4, digest[5] = d5, digest[6] = d6, digest[7] = d7; \
    } while (0)

/* Replace the digests by their hashes. */
TARGET static void hash_again(V s[8])
{
    STATE_TO_VARIABLES;
    V d0, d1, d2, d3, d4, d5, d6, d7;
#include "generated/final_hash.inc"
    PUT_DIGEST(s);
}

LANE_FUNCTION void set_iv(V s[8])
{
    for (int i = 0; i < 8; i++)
        s[i] = SET(SHA256_IV[i]);
}

TARGET static void many(uint8_t *const out[], const uint8_t *const blocks[], size_t count)
{
    V s[8];

    set_iv(s);
    for (size_t k = 0; k < count; k++)
        fold_blocks(s, blocks + k * LANES);
    hash_again(s);
    store_digests(out, s);
}

/* Returns whether the two digests of any lane's pair are equal. Their first words are rarely equal. */
LANE_FUNCTION bool has_equal_halves(const V w[16])
{
    uint32_t lanes = EQUAL(w[0], w[8]);

    for (int i = 1; __builtin_expect(lanes != 0, 0) && i < 8; i++)
        lanes &= EQUAL(w[i], w[8 + i]);
    return lanes != 0;
}

/* The double hash of each lane's pair of digests. */
LANE_FUNCTION void hash_pair(V s[8], V w[16])
{
    set_iv(s);
    fold_words(s, w);
    fold_padding(s);
    hash_again(s);
}

/* Computes a subtree in each lane, depth first. A node stays in its lane until its sibling is ready, so that only
 * leaves and roots are transposed. */
TARGET static bool subtrees(uint8_t *out, const uint8_t *leaves, unsigned levels)
{
    const uint8_t *block[LANES];
    uint8_t *root[LANES];
    V waiting[MAX_LEVELS][8], w[16], s[8];
    bool mutated = false;

    for (size_t i = 0; i < LANES; i++) {
        block[i] = leaves + (i * DIGEST << levels);
        root[i] = out + i * DIGEST;
    }
    for (size_t pair = 0; pair < (size_t)1 << (levels - 1); pair++) {
        unsigned level = 0;

        load_blocks(w, block);
        for (size_t i = 0; i < LANES; i++)
            block[i] += PAIR;
        for (;; level++) {
            mutated |= has_equal_halves(w);
            hash_pair(s, w);
            if (!(pair >> level & 1))
                break;
            for (int i = 0; i < 8; i++)
                w[i] = waiting[level][i], w[8 + i] = s[i];
        }
        memcpy(waiting[level], s, sizeof s);
    }
    store_digests(root, s);
    return mutated;
}

TARGET static void pairs(uint8_t *out, const uint8_t *pairs)
{
    subtrees(out, pairs, 1);
}

/* NONCES gives a batch's nonces in the header's byte order. CANDIDATES gives the lanes whose second hash may meet the
 * target. */
#define NONCES(first) BYTE_SWAP(ADD(SET(first), RAMP()))
#define CANDIDATES(h7, bound) AT_MOST(BYTE_SWAP(h7), SET(bound))

/* The three loops of a search. They are not inlined, because each copy takes about a second to compile. */
#define LOOP_FUNCTION TARGET [[gnu::noinline]] static

/* Computes hash 1 of some batches of nonces. */
LOOP_FUNCTION void first_hashes(V digests[][8], const struct search_job *job, uint32_t first, size_t count)
{
    const uint32_t *const u = job->uniforms;

    for (size_t i = 0; i < count; i++, first += LANES) {
        const V nonce = NONCES(first);
        V d0, d1, d2, d3, d4, d5, d6, d7;
#include "generated/search_first.inc"
        PUT_DIGEST(digests[i]);
    }
}

/* Computes hash 1 of one batch for several header versions, from their common schedule. */
LOOP_FUNCTION void hashes_of_versions(V digests[][8], const struct search_job *jobs, uint32_t first, const V wk[64],
                                      size_t count)
{
    const V nonce = NONCES(first);

    for (size_t i = 0; i < count; i++) {
        const uint32_t *const u = jobs[i].uniforms;
        V d0, d1, d2, d3, d4, d5, d6, d7;
#include "generated/search_rounds.inc"
        PUT_DIGEST(digests[i]);
    }
}

/* Computes hash 2 of some digests, and writes the bit masks of their candidates. Returns the union of the masks. */
LOOP_FUNCTION uint32_t second_hashes(uint32_t *candidates, V digests[][8], size_t count, uint32_t bound)
{
    uint32_t any = 0;

    for (size_t i = 0; i < count; i++) {
        const V *const s = digests[i];
        const V s0 = s[0], s1 = s[1], s2 = s[2], s3 = s[3], s4 = s[4], s5 = s[5], s6 = s[6], s7 = s[7];
        V h7;
#include "generated/search_second.inc"
        any |= candidates[i] = CANDIDATES(h7, bound);
    }
    return any;
}

/* Stores the words of hash 1's schedule that depend on the nonce, with the round constants added. */
LANE_FUNCTION void put_schedule(V wk[64], const uint32_t *u, V nonce)
{
#include "generated/search_schedule.inc"
}

/* Computes hash 1 of a few batches and then their hash 2, so that the code of one hash stays in the fastest caches. */
TARGET static uint64_t scan_one_version(const struct search_job *job, uint32_t first, uint64_t batches,
                                        uint32_t *candidates)
{
    V digests[STAGE][8];
    uint32_t found[STAGE];

    for (uint64_t batch = 0; batch < batches; batch += STAGE, first += STAGE * LANES) {
        const uint64_t stage = batches - batch < STAGE ? batches - batch : STAGE;

        first_hashes(digests, job, first, stage);
        if (__builtin_expect(second_hashes(found, digests, stage, job->bound) != 0, 0)) {
            uint64_t i = 0;

            while (found[i] == 0)
                i++;
            *candidates = found[i];
            return batch + i;
        }
    }
    return batches;
}

/* Hashes the same batch for each version. The versions share the schedule of hash 1, which is a sixth of all
 * operations. */
TARGET static uint64_t scan_versions(const struct search_job *jobs, size_t versions, uint32_t first, uint64_t batches,
                                     uint32_t *candidates)
{
    V digests[STAGE][8], wk[64];

    for (uint64_t batch = 0; batch < batches; batch++, first += LANES) {
        uint32_t any = 0;

        put_schedule(wk, jobs->uniforms, NONCES(first));
        for (size_t done = 0; done < versions; done += STAGE) {
            const size_t stage = versions - done < STAGE ? versions - done : STAGE;

            hashes_of_versions(digests, jobs + done, first, wk, stage);
            any |= second_hashes(candidates + done, digests, stage, jobs->bound);
        }
        if (__builtin_expect(any != 0, 0))
            return batch;
    }
    return batches;
}

TARGET static uint64_t scan(const struct search_job *jobs, size_t versions, uint32_t first, uint64_t batches,
                            uint32_t *candidates)
{
    return versions == 1 ? scan_one_version(jobs, first, batches, candidates)
                         : scan_versions(jobs, versions, first, batches, candidates);
}

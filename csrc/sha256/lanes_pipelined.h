/* A search with two independent chains of rounds at the code size of one: hash 2 of a batch is interleaved with hash 1
 * of the next. It is best on CPUs where a single chain stalls on its own latency (Zen 5: 84 MH/s compared with 54).
 * Include it after lanes.h. */

#define GET_DIGEST(digest)                                              \
    do {                                                                \
        d0 = digest[0], d1 = digest[1], d2 = digest[2], d3 = digest[3]; \
        d4 = digest[4], d5 = digest[5], d6 = digest[6], d7 = digest[7]; \
    } while (0)
#define NEXT_DIGEST s0 = d0, s1 = d1, s2 = d2, s3 = d3, s4 = d4, s5 = d5, s6 = d6, s7 = d7

TARGET static uint64_t pipeline_one_version(const struct search_job *job, uint32_t first, uint64_t batches,
                                            uint32_t *candidates)
{
    const uint32_t *const u = job->uniforms;
    V s0, s1, s2, s3, s4, s5, s6, s7, d0, d1, d2, d3, d4, d5, d6, d7, h7, begun[1][8];

    first_hashes(begun, job, first, 1);
    GET_DIGEST(begun[0]);
    for (uint64_t batch = 0; batch < batches; batch++) {
        const V nonce = NONCES(first += LANES);
        NEXT_DIGEST;
#include "generated/search_mixed.inc"
        *candidates = CANDIDATES(h7, job->bound);
        if (__builtin_expect(*candidates != 0, 0))
            return batch;
    }
    return batches;
}

/* Interleaves hash 2 of each version with hash 1 of the next version. After the last version comes the next batch. */
TARGET static uint64_t pipeline_versions(const struct search_job *jobs, size_t versions, uint32_t first,
                                         uint64_t batches, uint32_t *candidates)
{
    V s0, s1, s2, s3, s4, s5, s6, s7, d0, d1, d2, d3, d4, d5, d6, d7, h7, wk[64], begun[1][8];
    V nonce = NONCES(first);

    put_schedule(wk, jobs->uniforms, nonce);
    hashes_of_versions(begun, jobs, first, wk, 1);
    GET_DIGEST(begun[0]);
    for (uint64_t batch = 0; batch < batches; batch++) {
        uint32_t any = 0;

        for (size_t i = 0; i < versions; i++) {
            const uint32_t *const u = jobs[i + 1 == versions ? 0 : i + 1].uniforms;

            if (i + 1 == versions) {
                nonce = NONCES(first += LANES);
                put_schedule(wk, u, nonce);
            }
            NEXT_DIGEST;
#include "generated/search_mixed_rounds.inc"
            any |= candidates[i] = CANDIDATES(h7, jobs->bound);
        }
        if (__builtin_expect(any != 0, 0))
            return batch;
    }
    return batches;
}

TARGET static uint64_t pipeline(const struct search_job *jobs, size_t versions, uint32_t first, uint64_t batches,
                                uint32_t *candidates)
{
    return versions == 1 ? pipeline_one_version(jobs, first, batches, candidates)
                         : pipeline_versions(jobs, versions, first, batches, candidates);
}

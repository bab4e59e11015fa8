/* The public header of pychain's C core: hashing, merkle trees, the proof-of-work search and signatures.
 *
 * Conventions: outputs first, then const inputs, then lengths. No function keeps a pointer after it returns, allocates
 * unless it says so, or reads or writes outside the lengths it was given. Hashes are 32 bytes in internal order (as
 * SHA-256 gives them). Everything is safe to call from several threads at once; only pychain_init, and for signatures
 * pychain_ed25519_init, must come first.
 *
 * The files form layers: each uses those above it, and those before it on its own line.
 *
 *     cpu, units                                  what the CPU can run, and how fast
 *     sha256_portable, other sha256_* (sha256.h)  the kernels
 *     kernels                                     the one in use
 *     hash, batch, merkle, search (hashing.h)     the work, on a given kernel or the one in use
 *     dispatch                                    tests the kernels and chooses one
 *
 * In ed25519/ they are: scalar, sha512; portable, avx2, ifma (ed25519.h); verify; selftest; helpers; signatures, which tests
 * the kernels and chooses one; transfers. Beside them shared and transactions need hash; draws, memory, records and
 * table need no kernel, and short_ids only cpu.
 *
 * build_native.py reads the declarations between the two `cffi` lines.
 */
#ifndef PYCHAIN_H
#define PYCHAIN_H

#include <stddef.h>
#include <stdint.h>

/* cffi: begin */

/* Detect the CPU, test each kernel against known digests and choose the first of the table that passes.
 * Returns the number of usable kernels: 0 means that this build must not be used. Later calls change nothing. */
size_t pychain_init(void);

/* The name of usable kernel `index` (best first), such as "sha256:shani", or NULL past the end. */
const char *pychain_kernel_name(size_t index);

/* The name of the kernel in use, and of the one for searches under several versions: another form may be faster there. */
const char *pychain_kernel_in_use(void);
const char *pychain_rolling_kernel_in_use(void);

/* Use these kernels from now on, in all threads. Returns 0, or -1 if no usable kernel has one of the names. */
int pychain_kernel_use(const char *name, const char *rolling);

typedef struct {
    double cycle_ns;    /* of thread time */
    double one_version; /* cycles a hash */
    double versions;    /* cycles a hash where PYCHAIN_MAX_VERSIONS versions share part of the work */
} pychain_search_bound;

/* The least time that a search takes for a hash with a usable kernel: its operations at the rate at which this core does
 * such ones. Measures for some milliseconds. What is not known is 0. */
pychain_search_bound pychain_search_bound_of(const char *name);

/* sha256(sha256(data)). */
void pychain_sha256d(uint8_t out[32], const uint8_t *data, size_t size);

/* Double hashes of `count` messages in one buffer: message i is data[offsets[i]] to data[offsets[i + 1]], so there
 * are count + 1 offsets. Writes 32 * count bytes and returns -1; or writes nothing and returns the index of the
 * first offset that is less than the previous one or greater than `size`. */
int64_t pychain_sha256d_many(uint8_t *out, const uint8_t *data, size_t size, const uint32_t *offsets, size_t count);

/* Double hashes of `count` records of `size` bytes each, back to back: block headers, pairs of hashes. */
void pychain_sha256d_records(uint8_t *out, const uint8_t *data, size_t size, size_t count);

/* Merkle root of `count` >= 1 leaves (32 * count bytes). `scratch` has room for (count + 1) / 2 hashes.
 * Returns 1 if the tree is mutated in the sense of CVE-2012-2459 (two equal siblings, neither of them a copy
 * made to fill an odd level), else 0; the root is written in both cases. */
int pychain_merkle_root(uint8_t root[32], const uint8_t *leaves, size_t count, uint8_t *scratch);

enum { PYCHAIN_MAX_VERSIONS = 64 };

typedef struct {
    uint32_t nonce;
    uint32_t version; /* its index among the given versions */
} pychain_hit;

typedef struct {
    uint64_t hashes; /* nonces tried times versions; if hit number `room` was reached, those up to it */
    size_t hits;     /* hits written */
} pychain_search_result;

/* Try the nonces start to start + count - 1 (start + count <= 2^32) in `header`, each under every one of the versions
 * (1 to PYCHAIN_MAX_VERSIONS; the version and nonce of `header` itself are ignored). Writes the combinations whose
 * double hash, read as a little-endian integer, is at most `target` (little-endian too), ordered by nonce and then by
 * version. Ends when the range does, or with hit number `room` >= 1, or soon after the byte at `stop` (which may be
 * NULL) becomes non-zero. Several versions cost less per hash than one: they share part of the work. */
pychain_search_result pychain_search(pychain_hit *hits, size_t room, const uint8_t header[80], const uint32_t *versions,
                                     size_t version_count, const uint8_t target[32], uint64_t start, uint64_t count,
                                     const uint8_t *stop);

/* Ed25519 verification by ZIP-215: like the four functions above, for its kernels, such as "ed25519:ifma". A compiler
 * without 128-bit integers gives none: then the name in use is NULL, and the functions after these must not be called. */
size_t pychain_ed25519_init(void);
const char *pychain_ed25519_name(size_t index);
const char *pychain_ed25519_in_use(void);
int pychain_ed25519_use(const char *name);

/* Whether the signature is valid: 1 or 0. */
int pychain_ed25519_verify(const uint8_t public_key[32], const uint8_t *message, uint32_t size,
                           const uint8_t signature[64]);

/* Verify `count` signatures (64 bytes each) under as many public keys (32 bytes each) over messages in one buffer, with
 * offsets as of pychain_sha256d_many. Writes a 1 or a 0 for each to `valid` and returns -1; or the index of the first bad
 * offset. `seed`, 32 unpredictable bytes used only once, or NULL for the operating system's, gives the random
 * weights; the probability of a wrong answer is 2^-128 per signature. Uses up to `threads` threads including the
 * caller's; 0 means as many as there are cores, if the batch is worth them. This function allocates; without memory,
 * threads or randomness it only takes longer. */
int64_t pychain_ed25519_verify_batch(uint8_t *valid, const uint8_t *public_keys, const uint8_t *messages, size_t size,
                                     const uint32_t *offsets, const uint8_t *signatures, size_t count,
                                     const uint8_t *seed, unsigned threads);

/* Whether a key is the one canonical encoding of a point whose order is not 1, 2, 4 or 8. */
int pychain_ed25519_is_canonical_large_order(const uint8_t public_key[32]);

enum { PYCHAIN_IN_DOUBT = 2 };

/* Like pychain_ed25519_verify_batch, by libsodium's stricter rule: no cofactor, no points of small order, only canonical
 * encodings. Writes a 2, PYCHAIN_IN_DOUBT, for valid signatures whose key or R has a component of small order or
 * another encoding: libsodium must decide those. */
int64_t pychain_ed25519_verify_strict_batch(uint8_t *valid, const uint8_t *public_keys, const uint8_t *messages,
                                            size_t size, const uint32_t *offsets, const uint8_t *signatures,
                                            size_t count, const uint8_t *seed, unsigned threads);

/* The offsets of `count` adjacent transactions from data[start] on: writes count + 1 offsets, the last one the end of
 * all, and returns `count`; or fewer, if the next one is incomplete or too short for its type. `size` is under 2^32. */
size_t pychain_transaction_offsets(uint32_t *offsets, const uint8_t *data, size_t size, size_t start, size_t count);

typedef struct {
    uint32_t sender, recipient; /* indexes of their keys */
    uint64_t sequence, amount, fee;
} pychain_transfer;

/* The result of the function below if it cannot allocate memory. */
enum { PYCHAIN_NO_MEMORY = -2 };

/* The faults of a payment from a shared account, and its parts: offsets of the condition, of the end of what is signed (the
 * byte before it is the way's number), of the way's keys and of the signatures; a bit for each key that signs; the way's lock
 * (0 none, 1 height, 2 time) and its value. */
enum {
    PYCHAIN_NO_FAULT,
    PYCHAIN_BAD_MEMO,
    PYCHAIN_BAD_CONDITION,
    PYCHAIN_BAD_WITNESS,
    PYCHAIN_BAD_PREIMAGE,
};
typedef struct {
    uint32_t condition, body, keys, signatures, signers, lock, until;
} pychain_shared;

/* Read a whole transaction of type 2. Returns a fault; only without one is all of `out` filled. */
int pychain_read_shared(pychain_shared *out, const uint8_t *data, size_t size);

/* The latest height and time until which one of the payments from shared accounts is locked, among `count` transactions;
 * transaction i is data[offsets[i]] to data[offsets[i + 1]]. Returns -1; or the index of the first such payment with a fault. */
int64_t pychain_shared_locks(uint32_t latest[2], const uint8_t *data, size_t size, const uint32_t *offsets, size_t count);

/* The fields of `count` transfers, also from shared accounts; transfer i is data[offsets[i]] to data[offsets[i + 1]]. `keys`
 * has room for 2 * count keys of 32 bytes: it gets each account once, in the order of first appearance, a sender before its
 * recipient. Returns -1; or the index of the first that is not a complete transfer. */
int64_t pychain_transfer_rows(pychain_transfer *rows, uint8_t *keys, size_t *key_count, const uint8_t *data, size_t size,
                              const uint32_t *offsets, size_t count);

/* The type of each of `count` transactions, with offsets as above. Returns the bytes of the longest one of type 1, 0 if
 * there is none; or -1 unless the offsets rise within `size`. */
int64_t pychain_transaction_types(uint8_t *types, const uint8_t *data, size_t size, const uint32_t *offsets, size_t count);

/* How many of `count` transfers (the bytes of a pychain_transfer each) come before the first whose sequence is 2^64 - 1,
 * or whose amount and fee together exceed that. */
size_t pychain_transfers_in_bounds(const uint8_t *transfers, size_t count);

enum { PYCHAIN_ACCOUNT_BYTES = 48 }; /* 32 key | u64 balance | u64 sequence, little-endian */

/* Apply such transfers to the accounts that they index, up to the first that has the wrong sequence or costs more than its
 * sender has. Writes the fees of those before it and returns their number; or -1 for a bad index. Sums are modulo 2^64,
 * which no chain's supply reaches. */
int64_t pychain_apply_transfers(uint8_t *accounts, uint64_t *fees, size_t account_count, const uint8_t *transfers,
                                size_t count);

/* Verify the signatures of `count` transfers; transfer i is data[starts[i]] to data[ends[i]]. A signature covers `prefix`
 * and its transfer up to the signature; those of a payment from a shared account cover `shared_prefix` and its body. Writes a 1
 * or a 0 for each transfer and returns -1; or the index of the first that is not a complete one; or PYCHAIN_NO_MEMORY.
 * Otherwise like pychain_ed25519_verify_batch. */
int64_t pychain_verify_transfers(uint8_t *valid, const uint8_t *data, size_t size, const uint32_t *starts,
                                 const uint32_t *ends, size_t count, const uint8_t *prefix, size_t prefix_size,
                                 const uint8_t *shared_prefix, size_t shared_prefix_size, const uint8_t *seed,
                                 unsigned threads);

enum { PYCHAIN_SHORT_ID = 6 };

/* The short ids of `count` txids (32 bytes each) in a compact block (BIP 152): for each the low 48 bits of its SipHash-2-4
 * under `key`, little-endian. */
void pychain_short_ids(uint8_t *out, const uint8_t key[16], const uint8_t *txids, size_t count);

#define PYCHAIN_NO_MATCH 0xffffffff
#define PYCHAIN_SEVERAL_MATCHES 0xfffffffe

/* For each of `count` short ids the index of the txid that has it, the first if it is repeated, or one of the two values
 * above. Returns 0; or 1 where
 * two of the short ids are equal: then nothing is matched; or PYCHAIN_NO_MEMORY (it allocates up to 16 bytes an id). Both
 * counts are under 2^31. */
int pychain_match_short_ids(uint32_t *matches, const uint8_t *ids, size_t count, const uint8_t key[16],
                            const uint8_t *txids, size_t txid_count);

/* Records of `size` bytes each, back to back in parts of `counts` records, sorted as bytes, including equal ones.
 * Returns -1, or PYCHAIN_NO_MEMORY (it allocates 32 bytes per record). */
int64_t pychain_sort_records(uint8_t *out, const uint8_t *const *parts, const size_t *counts, size_t part_count,
                             size_t size);

/* The starts of runs among `count` adjacent records (under 2^32) of `size` bytes each: neighbours with the same first
 * `key` bytes, at most `longest` >= 1 of them. `starts` has room for `count`. Returns the number of runs. */
size_t pychain_record_runs(uint32_t *starts, const uint8_t *records, size_t size, size_t count, size_t key,
                           size_t longest);

/* Some fields of each of `count` adjacent records of `size` bytes, back to back. A field is two of `bounds`, where it begins
 * and where it ends: at most `size`. */
void pychain_record_fields(uint8_t *out, const uint8_t *records, size_t size, size_t count, const uint32_t *bounds,
                           size_t field_count);

/* Put the numbers 1 to `count` into a hash table of `size` slots, a power of two above `count`, each into the slot of its
 * hash or, if that is taken, into the next free one. Free slots are 0. */
void pychain_fill_slots(uint32_t *slots, size_t size, const int64_t *hashes, size_t count);

enum { PYCHAIN_TOUCH_BYTES = 40 };

/* The accounts of `count` transactions, given as indexes into keys of 32 bytes: for each, a record of the sender's key and
 * a number, and one of the recipient's key unless it is the same. The number of transaction i is `first` + i, 8 bytes,
 * big-endian. `out` has room for two records per transaction. Returns the number of records, or -1 for a bad index. */
int64_t pychain_touches(uint8_t *out, const uint8_t *keys, size_t key_count, const uint32_t *senders,
                        const uint32_t *recipients, size_t count, uint64_t first);

/* Each of `count` keys with its number, in the same form. */
void pychain_numbered(uint8_t *out, const uint8_t *keys, size_t count, uint64_t first);

/* Rows of `size` >= 32 bytes that begin with distinct keys of 32, in the order in which their keys came. A table owns its
 * memory, and has a lock. NULL without memory or randomness. */
typedef struct pychain_table pychain_table;
pychain_table *pychain_table_new(size_t size);
void pychain_table_free(pychain_table *table);

/* Add `count` rows; one whose key is there already counts only if `replace`. Returns the number of all rows; or
 * PYCHAIN_NO_MEMORY, and then none was added. */
int64_t pychain_table_put(pychain_table *table, const uint8_t *rows, size_t count, int replace);

/* Copy the row of a key. Returns 1, or 0 if there is none. */
int pychain_table_get(uint8_t *row, pychain_table *table, const uint8_t key[32]);

/* Copy the first `count` rows, which it must have. */
void pychain_table_rows(uint8_t *rows, pychain_table *table, size_t count);

/* Copy the row of each of `count` keys (under 2^32) from the first table that has one; all have rows of one size. Returns
 * how many keys none has, and writes these and their indexes to `missing` and `places`, which have room for all. */
size_t pychain_look_up(uint8_t *rows, uint8_t *missing, uint32_t *places, pychain_table *const *tables,
                       size_t table_count, const uint8_t *keys, size_t count);

/* Complete the rows of pychain_look_up by `count` that were found elsewhere. */
void pychain_scatter(uint8_t *rows, const uint32_t *places, const uint8_t *found, size_t size, size_t count);

/* The next `count` numbers of SplitMix64 after `state`, which each of them moves on by 0x9e3779b97f4a7c15. */
void pychain_draws(uint64_t *out, uint64_t state, size_t count);

/* `count` exponentially distributed numbers with the mean 2^56, made from the draws after `state` by von Neumann's
 * comparisons. Returns the state after them. */
uint64_t pychain_waits(uint64_t *out, uint64_t state, size_t count);

/* The CPU's own name, and the instruction sets that the kernels use and both it and the operating system support,
 * separated by spaces. Both end in a zero byte and are cut to `size`. */
void pychain_cpu_name(char *out, size_t size);
void pychain_cpu_features(char *out, size_t size);

/* Give the pages that the process has freed back to the system. Only glibc keeps so many; elsewhere this does nothing. */
void pychain_release_memory(void);

/* The compiler that built this library. */
const char *pychain_compiler(void);

/* cffi: end */

#endif

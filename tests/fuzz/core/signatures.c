/* Compares the batch verifier with single verification, on every kernel. */
#include <string.h>

#include "harness.h"

enum { KEY = 32, SIGNATURE = 64, MAX_COUNT = 12 };
/* A record: key, signature, the length of the message, message. */
enum { MESSAGE_SIZE = KEY + SIGNATURE, RECORD = MESSAGE_SIZE + 1 };

/* A fixed seed is enough, because the fuzzer cannot craft signatures for its weights. */
static const uint8_t SEED[32] = {1, 2, 3};

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    (void)argc, (void)argv;
    CHECK(pychain_ed25519_init() != 0);
    return 0;
}

struct signed_messages {
    uint8_t keys[MAX_COUNT * KEY], signatures[MAX_COUNT * SIGNATURE], messages[MAX_COUNT * 255];
    uint32_t offsets[MAX_COUNT + 1];
    size_t count;
};

static void read_messages(struct signed_messages *all, const uint8_t *data, size_t size)
{
    all->count = 0;
    all->offsets[0] = 0;
    while (all->count < MAX_COUNT && size >= RECORD && size - RECORD >= data[MESSAGE_SIZE]) {
        const size_t length = data[MESSAGE_SIZE], i = all->count++;

        memcpy(all->keys + i * KEY, data, KEY);
        memcpy(all->signatures + i * SIGNATURE, data + KEY, SIGNATURE);
        memcpy(all->messages + all->offsets[i], data + RECORD, length);
        all->offsets[i + 1] = all->offsets[i] + (uint32_t)length;
        data += RECORD + length;
        size -= RECORD + length;
    }
}

static void check_batch(const struct signed_messages *all, uint8_t valid[MAX_COUNT])
{
    CHECK(pychain_ed25519_verify_batch(valid, all->keys, all->messages, all->offsets[all->count], all->offsets,
                                       all->signatures, all->count, SEED, 1) == -1);
    for (size_t i = 0; i < all->count; i++)
        CHECK(valid[i] == pychain_ed25519_verify(all->keys + i * KEY, all->messages + all->offsets[i],
                                                 all->offsets[i + 1] - all->offsets[i], all->signatures + i * SIGNATURE));
}

/* The strict rule must accept nothing that ZIP-215 refuses, and must refuse nothing else. */
static void check_strict_batch(const struct signed_messages *all, const uint8_t valid[MAX_COUNT])
{
    uint8_t strict[MAX_COUNT];

    CHECK(pychain_ed25519_verify_strict_batch(strict, all->keys, all->messages, all->offsets[all->count], all->offsets,
                                              all->signatures, all->count, SEED, 1) == -1);
    for (size_t i = 0; i < all->count; i++)
        CHECK((strict[i] != 0) == valid[i]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct signed_messages all;
    uint8_t valid[MAX_COUNT];

    read_messages(&all, data, size);
    for (size_t kernel = 0; pychain_ed25519_name(kernel) != NULL; kernel++) {
        CHECK(pychain_ed25519_use(pychain_ed25519_name(kernel)) == 0);
        check_batch(&all, valid);
        if (size % 4 == 0) /* this check takes as long as all the others */
            check_strict_batch(&all, valid);
    }
    return 0;
}

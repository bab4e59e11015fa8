/* Rows that begin with distinct keys of 32 bytes, in insertion order, and a hash table that indexes them. */
#ifndef PYCHAIN_KEYED_H
#define PYCHAIN_KEYED_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

enum { ROW_KEY = 32, HASH_SEED = 8 };

struct keyed {
    uint8_t *rows;
    size_t size, count; /* the size of a row in bytes, and the number of rows */
    uint32_t *slots;    /* 1 + the index of a row, or 0; at most half of the slots are in use */
    unsigned bits;      /* there are 2^bits slots */
    uint64_t seed[HASH_SEED];
};

/* Returns the `bits` that a table needs for `count` rows. */
static inline unsigned keyed_bits(size_t count)
{
    unsigned bits = 3;

    while ((size_t)1 << (bits - 1) < count)
        bits++;
    return bits;
}

/* Returns the slot that has the key, or the free slot where it belongs. The hash is pair-multiply-shift (Thorup, High
 * Speed Hashing for Integers and Strings, 2015), whose collisions nobody can construct without the seed. That hash is
 * linear, so consecutive keys would form long runs under some seeds. A round of SplitMix64 prevents this. */
static inline uint32_t *keyed_slot(const struct keyed *table, const uint8_t key[ROW_KEY])
{
    const size_t mask = ((size_t)1 << table->bits) - 1;
    uint32_t words[HASH_SEED];
    uint64_t sum = 0;

    memcpy(words, key, sizeof words);
    for (int i = 0; i < HASH_SEED; i += 2)
        sum += (table->seed[i] + words[i]) * (table->seed[i + 1] + words[i + 1]);
    size_t slot = (size_t)((sum ^ sum >> 30) * 0xbf58476d1ce4e5b9 >> (64 - table->bits));

    while (table->slots[slot] != 0 && memcmp(table->rows + (table->slots[slot] - 1) * table->size, key, ROW_KEY) != 0)
        slot = (slot + 1) & mask;
    return &table->slots[slot];
}

/* Returns the index of the row that has the key of `row`, and appends `row` if there is none. The caller must have made
 * room. */
static inline uint32_t keyed_index(struct keyed *table, const uint8_t *row)
{
    uint32_t *const slot = keyed_slot(table, row);

    if (*slot == 0) {
        memcpy(table->rows + table->count * table->size, row, table->size);
        *slot = (uint32_t)++table->count;
    }
    return *slot - 1;
}

#endif

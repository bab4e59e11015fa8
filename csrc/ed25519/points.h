/* Decompression and the prime-order test for any number of points, WAYS at a time, in the field of field.h. Internal to
 * the core. */
#ifndef PYCHAIN_ED25519_POINTS_H
#define PYCHAIN_ED25519_POINTS_H

#include "field.h"
#include "group.h"
#include "halving.h"

static affine load_affine(const struct ed25519_affine *p)
{
    return (affine){fe_constant(p->diff), fe_constant(p->sum), fe_constant(p->t2d)};
}

static void store_affine(struct ed25519_affine *out, const affine *p)
{
    memcpy(out->diff, p->diff.v, sizeof out->diff);
    memcpy(out->sum, p->sum.v, sizeof out->sum);
    memcpy(out->t2d, p->t2d.v, sizeof out->t2d);
}

static void decompress_all(struct ed25519_affine *points, uint8_t *valid, const uint8_t *const *encodings, size_t count)
{
    for (size_t i = 0; i < count; i += WAYS) {
        const int ways = count - i < WAYS ? (int)(count - i) : WAYS;
        fe y[WAYS];
        lanes sign[WAYS];
        affine found[WAYS];

        for (int w = 0; w < ways; w++) {
            field_from_bytes(y[w].v, encodings[i + w]);
            sign[w] = encodings[i + w][ENCODING - 1] >> 7;
        }
        decompress(found, valid + i, y, sign, ways);
        for (int w = 0; w < ways; w++)
            store_affine(&points[i + w], &found[w]);
    }
}

static void in_prime_group_all(uint8_t *prime, const struct ed25519_affine *points, size_t count)
{
    for (size_t i = 0; i < count; i += WAYS) {
        const int ways = count - i < WAYS ? (int)(count - i) : WAYS;
        affine loaded[WAYS];

        EACH_WAY
            loaded[w] = load_affine(&points[i + w]);
        in_prime_group(prime + i, loaded, ways);
    }
}

#endif

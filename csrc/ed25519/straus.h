/* Straus's method with sparse digits (1964; the non-adjacent form of width w). Internal to the core. */
#ifndef PYCHAIN_ED25519_STRAUS_H
#define PYCHAIN_ED25519_STRAUS_H

enum {
    DIGITS = 256 + 1,
    WIDTH = 5,                /* digits are odd, of absolute value below 2^(WIDTH - 1) */
    TABLE = 1 << (WIDTH - 2), /* odd multiples kept of each point */
    BASE_WIDTH = 8,           /* of the base points, whose multiples are precomputed */
};

/* Writes the sparse digits of x, which has `words` words: x = sum of digits[i] * 2^i, and among any `width` adjacent
 * digits at most one is not 0. Returns the number of digits. */
static int sparse_digits(int8_t digits[DIGITS], const uint64_t *x, int words, int width)
{
    const int bits = 64 * words;
    int length = 0, carry = 0;

    memset(digits, 0, DIGITS);
    for (int at = 0; at < bits + 1;) {
        const int bit = at < bits ? (int)(x[at / 64] >> at % 64 & 1) : 0;

        if (bit == carry) { /* the digit is even, hence 0 */
            at++;
            continue;
        }
        uint64_t window = at < bits ? x[at / 64] >> at % 64 : 0;
        if (at % 64 != 0 && at / 64 + 1 < words)
            window |= x[at / 64 + 1] << (64 - at % 64);
        int digit = (int)(window & ((1u << width) - 1)) + carry;
        carry = digit >> (width - 1) & 1;
        digit -= carry << width;
        digits[at] = (int8_t)digit;
        length = at + 1;
        at += width;
    }
    return length;
}

/* Computes the odd multiples p, 3p, 5p, ... */
static void odd_multiples(addend table[TABLE], const affine *p)
{
    const point identity = point_identity(), one = point_add_affine(&identity, p), two = point_double(&one);
    const addend step = point_to_addend(&two);
    point multiple = one;

    table[0] = point_to_addend(&one);
    for (int i = 1; i < TABLE; i++) {
        multiple = point_add(&multiple, &step);
        table[i] = point_to_addend(&multiple);
    }
}

static point add_digit(const point *sum, const addend table[TABLE], int digit)
{
    const addend q = addend_signed(&table[(digit < 0 ? -digit : digit) / 2], digit < 0);

    return point_add(sum, &q);
}

struct straus_row {
    int8_t digits[DIGITS];
    addend table[TABLE];
};

static void straus(struct ed25519_point *out, const struct ed25519_affine *points, const struct ed25519_term *terms,
                   size_t longs, size_t shorts, struct straus_row *rows)
{
    int length = 0;

    for (size_t i = 0; i < longs + shorts; i++) {
        const affine p = load_affine(&points[terms[i].point]);
        const int own = sparse_digits(rows[i].digits, terms[i].scalar, i < longs ? SCALAR_WORDS : 2, WIDTH);

        odd_multiples(rows[i].table, &p);
        length = own > length ? own : length;
    }
    point sum = point_identity();
    while (length-- > 0) {
        sum = point_double(&sum);
        for (size_t i = 0; i < longs + shorts; i++)
            if (rows[i].digits[length] != 0)
                sum = add_digit(&sum, rows[i].table, rows[i].digits[length]);
    }
    store_point(out, &sum);
}

/* Straus's method for one signature, with half-length scalars and the base point's own table. */
static void single(struct ed25519_point *out, const struct ed25519_single *equation)
{
    struct straus_row rows[2];
    int8_t base[2][DIGITS];
    const affine a = load_affine(equation->a), r = load_affine(equation->r);
    const affine signed_a = affine_signed(&a, !equation->add_a), minus_r = affine_signed(&r, 1);
    int length = 0;

    odd_multiples(rows[0].table, &signed_a);
    odd_multiples(rows[1].table, &minus_r);
    const int lengths[] = {
        sparse_digits(rows[0].digits, equation->u, 2, WIDTH), sparse_digits(rows[1].digits, equation->v, 2, WIDTH),
        sparse_digits(base[0], equation->vs, 2, BASE_WIDTH), sparse_digits(base[1], equation->vs + 2, 2, BASE_WIDTH)};
    for (int i = 0; i < 4; i++)
        length = lengths[i] > length ? lengths[i] : length;

    point sum = point_identity();
    while (length-- > 0) {
        sum = point_double(&sum);
        for (int i = 0; i < 2; i++) {
            const int digit = base[i][length];

            if (rows[i].digits[length] != 0)
                sum = add_digit(&sum, rows[i].table, rows[i].digits[length]);
            if (digit != 0) {
                const affine multiple = load_affine(&ED25519_BASE[i][(digit < 0 ? -digit : digit) - 1]);
                const affine q = affine_signed(&multiple, digit < 0);
                sum = point_add_affine(&sum, &q);
            }
        }
    }
    store_point(out, &sum);
}

#endif

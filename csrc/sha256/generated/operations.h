/* Operations of a batch: for one version, and for each of many. Written by generate.py. */
#define AVX512_OPERATIONS {2847, 2394.1875}
#define AVX2_OPERATIONS {5751, 4924.125}
#define AVX512_BOTH_OPERATIONS {2847, 480}
#define AVX512_HALF_OPERATIONS {2847, 240}

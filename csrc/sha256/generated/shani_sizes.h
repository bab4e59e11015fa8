/* Slots and delays of the loops. Written by generate.py. */
enum {
    ONE_VERSION_SLOTS = 33,
    ONE_VERSION_DELAY = 3,
    VERSIONS_SLOTS = 10,
    VERSIONS_DELAY = 3,
};

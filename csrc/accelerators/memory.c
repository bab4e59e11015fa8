/* Returns freed memory to the operating system. */
#include <stdlib.h> /* defines __GLIBC__ on glibc */

#ifdef __GLIBC__
#include <malloc.h>
#endif

#include "pychain.h"

void pychain_release_memory(void)
{
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}

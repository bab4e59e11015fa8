/* Gives the C library the known properties of macOS. `.ci/macos` preloads this into every process of a test run.
 *
 * Python sees no /proc and no /dev/shm. Other programs keep them, because Linux's `ps` stands in for that of macOS.
 * The spelling "//proc" still works, for the test helpers that have another way on a real Mac. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>

/* Declares `real`, the C library's own function of this name. */
#define REAL(type, name, parameters)                                                                                   \
    static type(*real) parameters;                                                                                     \
    if (real == NULL)                                                                                                  \
    real = (type(*) parameters)dlsym(RTLD_NEXT, #name)

/* Defines the function `name`, which returns `failure` with `error` in errno unless `error` is 0. */
#define GUARD(type, name, parameters, arguments, error, failure)                                                       \
    type name parameters                                                                                               \
    {                                                                                                                  \
        REAL(type, name, parameters);                                                                                  \
        const int refusal = (error);                                                                                   \
        return refusal ? (errno = refusal, failure) : real arguments;                                                  \
    }

static int is_below(const char *path, const char *folder)
{
    const size_t size = strlen(folder);
    return strncmp(path, folder, size) == 0 && (path[size] == '\0' || path[size] == '/');
}

static int lookup_error(const char *path)
{
    const int is_python = strncmp(program_invocation_short_name, "python", 6) == 0;
    return is_python && (is_below(path, "/proc") || is_below(path, "/dev/shm")) ? ENOENT : 0;
}

/* APFS creates no file whose name is not UTF-8. */
static int creation_error(const char *path)
{
    for (const unsigned char *at = (const unsigned char *)path; *at != 0;) {
        const unsigned first = *at++;
        if ((first >= 0x80 && first < 0xc2) || first > 0xf4)
            return EILSEQ;
        for (int more = (first >= 0xc2) + (first >= 0xe0) + (first >= 0xf0); more > 0; more--)
            if ((*at++ & 0xc0) != 0x80)
                return EILSEQ;
    }
    return lookup_error(path);
}

/* The loopback interface has only 127.0.0.1. */
static int address_error(const struct sockaddr *address)
{
    if (address == NULL || address->sa_family != AF_INET)
        return 0;
    const uint32_t host = ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr);
    return host >> 24 == IN_LOOPBACKNET && host != INADDR_LOOPBACK ? EADDRNOTAVAIL : 0;
}

GUARD(int, bind, (int s, __CONST_SOCKADDR_ARG a, socklen_t n), (s, a, n), address_error(a.__sockaddr__), -1)
GUARD(int, connect, (int s, __CONST_SOCKADDR_ARG a, socklen_t n), (s, a, n), address_error(a.__sockaddr__), -1)

GUARD(int, access, (const char *p, int mode), (p, mode), lookup_error(p), -1)
GUARD(int, stat64, (const char *p, struct stat64 *out), (p, out), lookup_error(p), -1)
GUARD(int, lstat64, (const char *p, struct stat64 *out), (p, out), lookup_error(p), -1)
GUARD(int, __xstat64, (int v, const char *p, void *out), (v, p, out), lookup_error(p), -1) /* before glibc 2.33 */
GUARD(int, __lxstat64, (int v, const char *p, void *out), (v, p, out), lookup_error(p), -1)
GUARD(ssize_t, readlink, (const char *p, char *out, size_t n), (p, out, n), lookup_error(p), -1)
GUARD(void *, opendir, (const char *p), (p), lookup_error(p), NULL)

GUARD(int, mkdir, (const char *p, mode_t mode), (p, mode), creation_error(p), -1)
GUARD(int, link, (const char *old, const char *p), (old, p), creation_error(p), -1)
GUARD(int, symlink, (const char *old, const char *p), (old, p), creation_error(p), -1)
GUARD(int, rename, (const char *old, const char *p), (old, p), creation_error(p), -1)

int open64(const char *path, int flags, ...)
{
    REAL(int, open64, (const char *, int, ...));
    const int refusal = flags & O_CREAT ? creation_error(path) : lookup_error(path);
    va_list rest;

    va_start(rest, flags);
    const mode_t mode = __OPEN_NEEDS_MODE(flags) ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    return refusal ? (errno = refusal, -1) : real(path, flags, mode);
}

/* Apple silicon has pages of 16 KiB. Only LMDB is told so, because it alone puts that size into a file, and the memory
 * allocators need the true one. */
long sysconf(int name)
{
    REAL(long, sysconf, (int));
    Dl_info caller;

    if (name == _SC_PAGESIZE && dladdr(__builtin_return_address(0), &caller) && strstr(caller.dli_fname, "/lmdb"))
        return 16384;
    return real(name);
}

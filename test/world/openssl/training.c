/* The part of ../training.c for OpenSSL. With its own generator of random numbers, the counts
 * differ in every run, although getrandom() is replaced. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/rand.h>
#include <sys/random.h>

static int fill(unsigned char *out, int n)
{
    return getrandom(out, (size_t)n, 0) == n;
}

static int is_seeded(void)
{
    return 1;
}

__attribute__((constructor)) static void replace_generator(void)
{
    static const RAND_METHOD method = {.bytes = fill, .pseudorand = fill, .status = is_seeded};

    (void)RAND_set_rand_method(&method);
}

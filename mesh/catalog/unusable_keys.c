#include "mesh/catalog/unusable_keys.h"

#include "mesh/format/json_writer.h"

/* The key is the point whose x is 5, for which no private key is known. */
struct str unusable_keys(struct arena *a)
{
    struct buf text;
    struct json_writer w;
    struct str set;

    buf_init(&text, 256);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_array(&w, "keys");
    json_object(&w, NULL);
    json_cstr(&w, "kty", "EC");
    json_cstr(&w, "crv", "P-256");
    json_cstr(&w, "alg", "ES256");
    json_cstr(&w, "x", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAU");
    json_cstr(&w, "y", "RZJDuapYGAb-kTvOmYF63hHKUDxk2aPFM0FcCDJI-8w");
    json_end(&w);
    json_end(&w);
    json_end(&w);
    set = arena_str(a, buf_str(&text));
    buf_done(&text);
    return set;
}

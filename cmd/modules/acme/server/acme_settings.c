#include "cmd/modules/acme/server/acme_settings.h"

#include "mesh/base/text.h"
#include "mesh/document/settings.h"
#include "mesh/format/encoding.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/file.h"

#define SECOND_NS 1000000000LL

static int check_path(struct str s, struct err *err)
{
    return str_starts(s, STR("/"))
               ? 0
               : err_set(err, ERR_INVALID, "\"%.*s\" is not an absolute path", STR_ARG(s));
}

/* clang-format off */
static const struct field binding_rows[] = {
    {"directory", FIELD_TEXT, SCHEMA_AT(acme_binding, directory), .flags = FIELD_REQUIRED,
     .check = credential_check_directory,
     .meaning = "The authority's directory, exactly as Credentials have it in acme.directory."},
    {"key_id", FIELD_TEXT, SCHEMA_AT(acme_binding, key_id), .flags = FIELD_REQUIRED,
     .meaning = "Key identifier that the authority gave you."},
    {"key_file", FIELD_TEXT, SCHEMA_AT(acme_binding, key_file), .flags = FIELD_REQUIRED,
     .check = check_path, .meaning = "File with the HMAC key that goes with it, in base64url."},
};

static const struct field zone_rows[] = {
    {"server", FIELD_ADDRESS, SCHEMA_AT(acme_zone, server), .flags = FIELD_MAY_BE_OFF,
     .meaning = "Name server that takes updates of the zone (RFC 2136), as IP:PORT."},
    {"key_name", FIELD_TEXT, SCHEMA_AT(acme_zone, key_name),
     .meaning = "Name of the TSIG key for the server. Its algorithm is hmac-sha256."},
    {"key_file", FIELD_TEXT, SCHEMA_AT(acme_zone, key_file), .check = check_path,
     .meaning = "File with the secret of that key, in base64."},
    {"program", FIELD_TEXT, SCHEMA_AT(acme_zone, program), .check = check_path,
     .meaning = "Program that changes the zone, instead of a server. Its arguments are present or "
                "cleanup, the name of the TXT record, and its text."},
    {"lexicon", FIELD_TEXT, SCHEMA_AT(acme_zone, lexicon),
     .meaning = "DNS provider at which the program lexicon changes the zone, such as cloudflare, "
                "instead of a server."},
    {"lexicon_dir", FIELD_TEXT, SCHEMA_AT(acme_zone, lexicon_dir), .check = check_path,
     .meaning = "Folder of lexicon.yml, which has the provider's credentials; by default /etc/weft."},
    {"wait", FIELD_DURATION, SCHEMA_AT(acme_zone, wait_ns), .flags = FIELD_BOUNDED | FIELD_ZERO,
     .def = 60 * SECOND_NS, SCHEMA_BOUNDS(0, 3600 * SECOND_NS),
     .meaning = "Time for a new record to reach all name servers of the zone."},
};
/* clang-format on */

SCHEMA(acme_binding_schema, "[acme_account]", acme_binding, binding_rows);
SCHEMA(acme_zone_schema, "[acme_dns]", acme_zone, zone_rows);

const struct settings_type acme_sections[] = {
    {"acme_account", &acme_binding_schema, true,
     "An account that you have with an ACME authority (external account binding)."},
    {"acme_dns", &acme_zone_schema, true,
     "Hosts in the DNS zone NAME are validated by DNS-01, which wildcards require."},
    {0},
};

const struct acme_binding *acme_binding_find(const struct settings_section *all,
                                             struct str directory)
{
    for (const struct settings_section *s = all; s; s = s->next) {
        const struct acme_binding *b = s->values;

        if (s->type->schema == &acme_binding_schema && str_eq(str_from(b->directory), directory))
            return b;
    }
    return NULL;
}

static bool is_in_zone(struct str host, struct str zone)
{
    return str_ends(host, zone) && (host.n == zone.n || host.p[host.n - zone.n - 1] == '.');
}

const struct acme_zone *acme_zone_find(const struct settings_section *all, struct str host)
{
    const struct acme_zone *best = NULL;

    for (const struct settings_section *s = all; s; s = s->next) {
        const struct acme_zone *z = s->values;

        if (s->type->schema == &acme_zone_schema && z->name.n > (best ? best->name.n : 0) &&
            is_in_zone(host, z->name))
            best = z;
    }
    return best;
}

static const char *check_zone(const struct settings_section *all, struct settings_section *s,
                              struct arena *a)
{
    struct acme_zone *z = s->values;
    unsigned given =
        (z->server.family != 0 ? 1u : 0) + (z->key_name ? 1u : 0) + (z->key_file ? 1u : 0);
    struct err ignored;

    z->name = arena_lower(a, str_sub(s->name, 0, s->name.n - str_ends(s->name, STR("."))));
    if (z->name.n == 0 || str_has(z->name, '*') || common_check_wildcard_host(z->name, &ignored))
        return "needs the name of a zone, such as example.com";
    if (acme_zone_find(all, z->name) != z)
        return "is there twice";
    if (given != (z->program || z->lexicon ? 0 : 3) || (z->program && z->lexicon))
        return "needs either program, or lexicon, or server, key_name and key_file";
    if (z->lexicon_dir && !z->lexicon)
        return "has lexicon_dir without lexicon";
    return NULL;
}

void acme_settings_check(struct settings_section *all, struct str file, struct findings *f)
{
    for (struct settings_section *s = all; s; s = s->next) {
        const struct acme_binding *b = s->values;
        const char *why = NULL;

        if (s->type->schema == &acme_zone_schema)
            why = check_zone(all, s, f->arena);
        else if (s->type->schema == &acme_binding_schema &&
                 acme_binding_find(all, str_from(b->directory)) != b)
            why = "has the directory of an earlier section";
        if (why)
            (void)settings_report(f, file, s, NULL, FIND_VALUE, "[%s %.*s] %s", s->type->name,
                                  STR_ARG(s->name), why);
    }
}

int acme_secret_read(const char *path, struct buf *out, struct err *err)
{
    struct str key = STR_NONE;
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, ACME_SECRET_BYTES);
    rc = file_read_within(path, &text, err);
    encoding_convert(&text);
    for (size_t i = 0; i < text.n; i++) {
        if (text.p[i] == '+' || text.p[i] == '/')
            text.p[i] = text.p[i] == '+' ? '-' : '_';
    }
    if (rc == 0 && (!base64url_decode_arena(str_trim(buf_str(&text)), &a, &key) || key.n == 0))
        rc = err_set(err, ERR_INVALID, "%s must contain only the key, in base64", path);
    if (rc == 0) {
        buf_add(out, key);
        explicit_bzero((void *)(uintptr_t)key.p, key.n);
    }
    if (text.n > 0)
        explicit_bzero(text.p, text.n);
    buf_done(&text);
    arena_done(&a);
    return rc;
}

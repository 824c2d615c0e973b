/* Orders and renews the certificates of Credentials by ACME (RFC 8555). */
#include "cmd/server/state/module.h"
#include "cmd/modules/acme/server/acme.h"
#include "cmd/modules/acme/server/acme_settings.h"
#include "cmd/modules/acme/server/former_certificate.h"

extern const struct server_module acme_server;

struct acme *acme_of_server(const struct server_state *s)
{
    return server_module_state(s, &acme_server);
}

static void each_file(const struct server_settings *s, void (*fn)(void *arg, const char *path),
                      void *arg)
{
    for (const struct settings_section *x = s->sections; x; x = x->next) {
        if (x->type->schema == &acme_binding_schema) {
            fn(arg, ((const struct acme_binding *)x->values)->key_file);
        } else if (x->type->schema == &acme_zone_schema) {
            fn(arg, ((const struct acme_zone *)x->values)->key_file);
            fn(arg, ((const struct acme_zone *)x->values)->program);
        }
    }
}

static bool runs_programs(const struct server_settings *s)
{
    for (const struct settings_section *x = s->sections; x; x = x->next) {
        const struct acme_zone *zone = x->type->schema == &acme_zone_schema ? x->values : NULL;

        if (zone && (zone->program || zone->lexicon))
            return true;
    }
    return false;
}

const struct server_module acme_server = {
    .open = acme_new,
    .close = acme_free,
    .sections = acme_sections,
    .check_settings = acme_settings_check,
    .each_file = each_file,
    .runs_programs = runs_programs,
    .problems = acme_problems,
    .on_change = former_certificates_keep,
};

/* The keys of agent.ini that begin with consul_. The table in settings.c says what each means. */
#pragma once

#include "cmd/agent/config/module.h"
#include "cmd/agent/config/settings.h"

struct consul_settings {
    struct addr api, previous, dns, previous_dns; /* family 0: off */
    struct str domain;                            /* in lower case, without final dot; empty: off */
    struct str datacenter;
    struct str users; /* names or numbers, separated by commas */
    bool has_dns, merge;
    /* These follow from the keys. */
    struct addr dns_port; /* `dns`, or its default */
    bool merges;          /* `merge`, if there is a previous Consul */
};

extern const struct agent_module consul_agent;
extern const struct schema consul_settings_schema;

static inline struct consul_settings *consul_settings(const struct agent_settings *s)
{
    return agent_module_settings(s, &consul_agent);
}

/* Check the keys against the others, and bring the domain into its one form. */
int consul_settings_check(struct agent_settings *s, struct err *err);

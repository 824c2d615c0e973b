/* Consul's domain in the agent's DNS server, and the port consul_dns.
 *
 * Threads: that of the DNS server.
 */
#pragma once

struct agent_settings;
struct loop;

/* Returns NULL without consul_domain. It borrows the settings. */
struct dns_zone *consul_zone_open(const struct agent_settings *s, struct loop *loop);

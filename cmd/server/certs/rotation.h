/* Rotation of the mesh's issuer and root while traffic continues.
 *
 * Flow:      pki/ca.h defines the stages. Agents are sent the roots and the issuer to use, and
 *            report the ones in use. The writer asks all servers for these reports, and begins the
 *            next stage when each live server has applied the present one and no host uses others.
 *            For hosts that cannot report, or are away, the ledger shows what was issued.
 * Ownership: server.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct authority_texts;
struct json_writer;
struct peer_answer;
struct peer_call;
struct rotation;
struct rotation_survey;
struct server_state;

struct rotation_options {
    /* Renews the server's own certificate and puts it into use. */
    int (*certify_server)(void *arg, struct err *err);
    void *arg;
};

struct rotation *rotation_new(struct server_state *s, const struct rotation_options *o,
                              struct err *err) MUST_USE;
void rotation_free(struct rotation *r); /* NULL is fine */

/* Ask all servers how far they and their hosts are; any server may. `done` makes a survey of the
 * answers, which is valid until it returns. */
struct peer_call *
rotation_ask(struct rotation *r,
             void (*done)(void *arg, const struct peer_answer *answers, size_t count), void *arg);
struct rotation_survey *rotation_survey_new(const struct rotation *r,
                                            const struct peer_answer *answers, size_t count);
void rotation_survey_free(struct rotation_survey *v);

/* ERR_CONFLICT while servers or hosts use what the stage leaves behind. */
int rotation_survey_check(const struct rotation_survey *v, struct err *err) MUST_USE;
/* ERR_CONFLICT if the TLS library of a server or a connected host cannot use this authority. */
int rotation_survey_check_libraries(const struct rotation_survey *v,
                                    const struct authority_texts *given, struct err *err) MUST_USE;
/* The name of a server that has root.key; empty if none that answered has. */
struct str rotation_survey_root_key(const struct rotation_survey *v);
/* Write "waiting", "waitingCount", "waitingServers" and "rootKeyServer" into an open object. */
void rotation_survey_write(const struct rotation_survey *v, struct json_writer *w);

/* A name for another mesh that may trust the root; empty if there is none. */
struct str rotation_partner(const struct server_state *s);

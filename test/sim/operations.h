/* What can happen to the mesh. An operation changes the model, tells the judge, and then types the
 * commands. It returns false, and does nothing, if it makes no sense in the present state; so any
 * part of a history is a history. history.c has their table. */
#pragma once

#include "test/sim/judge.h"
#include "test/sim/mesh.h"
#include "test/sim/report.h"

struct step {
    const struct operation *operation;
    enum host_id host;
    enum service_id service;
    unsigned choice; /* index of the operation's words */
};

typedef bool operation_fn(const struct step *s);

/* ---- instances.c ---- */

extern const char *const build_words[], *const rename_words[];
operation_fn add_instance, remove_instance, move_instance, rename_instance, stop_former_programs,
    drain_instance, undrain_instance, run_build;
struct instance *instance_of(const struct step *s);
const char *instance_name(const struct step *s);
/* Tell the judge of a change that callers may not learn of until the mesh has settled. */
void instance_follow_change(const struct step *s);
void instance_replace_program(const struct step *s, unsigned port, enum build build);
/* Wait until the agents show the health and roles of the model. False: one does not. */
bool instances_await_health(enum service_id application);
/* Do the agents have the services and drains that they have acknowledged? */
void instances_check(void);

/* ---- roles.c ---- */

extern const char *const promotion_words[], *const role_words[];
operation_fn promote_instance, start_database;
/* The instance may lose its role to a former primary. */
void roles_disturb(const struct step *s);

/* ---- deploys.c ---- */

extern const char *const deploy_words[], *const relapse_words[];
operation_fn deploy_build, fail_all_instances, deploy_relapse;
/* The command that deploys run. */
program_fn *deploys_find_program(const char *name);

/* ---- documents.c ---- */

extern const char *const switch_words[], *const policy_words[];
operation_fn set_mesh_strict, set_strict, set_policy, set_site, set_alias, set_min_health,
    eject_host;
/* Make the server's documents those of `to`. */
void documents_apply_difference(const struct model *from, const struct model *to);
/* Has the server the documents that it has acknowledged, and no others? */
void documents_check(void);

/* ---- recovery.c ---- */

extern const char *const restore_words[], *const rollback_words[];
operation_fn make_backup, make_snapshot, restore_server, reset_server, change_while_behind,
    apply_missing, agree_to_older, roll_back;
void recovery_note_removal(void);  /* of a host */
void recovery_note_revision(void); /* before the documents of the model change */

/* ---- joins.c ---- */

operation_fn join_host, lose_rules;

/* ---- faults.c ---- */

enum { BREAK_STOP, BREAK_KILL, BREAK_PAUSE, BREAK_CUT };
enum { WAIT_10 = 6 }; /* in wait_words, whose repetitions are weights */
extern const char *const fault_words[], *const wait_words[], *const traffic_words[];
operation_fn break_host, mend_host, restart_host, settle_mesh, pass_day, pass_time, pass_minutes,
    test_load, overload_host, flap_service, set_traffic;
/* Has nothing but stops of the server happened since the mesh was settled? */
bool faults_spare_roles(void);
/* End all faults, wait until every promise binds, and check the mesh. */
void faults_finish(void);

/* Commands that work on the state folder without a running server. Each returns an exit code. */
#pragma once

struct arena;
struct args;

int server_init(const struct args *a);
int server_join(const struct args *a);
int server_recover(const struct args *a);
int server_check(const struct args *a);
int server_backup(const struct args *a);
int server_restore(const struct args *a);

/* Return the server.ini that the flags and the environment of a command choose. */
const char *server_config_path(const struct args *a, struct arena *arena);

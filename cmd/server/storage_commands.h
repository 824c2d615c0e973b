/* The commands for the store. They return exit codes. */
#pragma once

struct args;

int server_etcd(const struct args *a); /* becomes this machine's member */

/* Clients of /v1/storage. */
int server_move(const struct args *a);
int server_rotate_key(const struct args *a);
int server_upgrade(const struct args *a);

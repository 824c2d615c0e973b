/* Sealing a mesh's rows in etcd with a new key, while the mesh is in use.
 *
 * Flow:      all servers seal with the new key already. A pass reads all keys at one revision, and
 *            puts each row that has another seal again, unless it has changed since. The rows keep
 *            their seqs, so the copies stay as they are. Passes go on until one finds no old seal.
 * Ownership: the owner frees it, also when it is done, but not from the callback.
 * Threads:   the loop given.
 */
#pragma once

#include "store/etcd/etcd_key.h"
#include "store/etcd/etcd_settings.h"

struct etcd_reseal;
struct etcd_transport;
struct loop;

struct etcd_reseal_options {
    struct loop *loop;
    const struct etcd_transport *transport;
    struct etcd_settings settings; /* copied */
    struct etcd_key key;
    void (*done)(void *arg, const struct err *err); /* called once; `err` is NULL on success */
    void *arg;
};

struct etcd_reseal *etcd_reseal_start(const struct etcd_reseal_options *o, struct err *err);
void etcd_reseal_free(struct etcd_reseal *r); /* NULL is fine */

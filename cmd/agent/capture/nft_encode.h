/* A script of nftables commands as one transaction of netlink messages.
 *
 * The language is the part of nft(8) that capture needs, so `nft -f` reads the same script and has
 * to install the same rules. A command is one line, and its words are separated by spaces:
 *
 *     add table FAMILY TABLE [{ flags owner; }]         delete table FAMILY TABLE
 *     add chain FAMILY TABLE CHAIN [{ type T hook H priority NUMBER; policy accept; }]
 *     flush chain FAMILY TABLE CHAIN                    delete chain FAMILY TABLE CHAIN
 *     add set FAMILY TABLE SET { type T [. T]; [flags dynamic, timeout; timeout SECONDSs;] }
 *     delete set FAMILY TABLE SET
 *     add element FAMILY TABLE SET { KEY, ... }         delete element FAMILY TABLE SET { ... }
 *     add rule FAMILY TABLE CHAIN RULE
 *
 * The tables `selectors` and `statements` of nft_rule.c list what a rule consists of.
 *
 * Flow:      nft_script.c writes the script, and nft.c sends the batch.
 * Errors:    ERR_INVALID with the line; ERR_LIMIT if `out` is full.
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* Appends the batch to `out`, without its end. The sequence number of a message is the number of
 * its line, from 1. */
int nft_encode(struct str script, struct buf *out, struct err *err) MUST_USE;

/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Filters socket calls by port. */
#pragma once

#include "file_object.h"
#include "value_filter.h"

#define EINPROGRESS 115

/* Returns the alternatives that can match `port`. */
static __always_inline u32 match_port(const struct value_filter *filter, u16 port)
{
	u32 mask = 0;

	for (int i = 0; i < PORT_RANGES_MAX; i++) {
		if (port >= filter->ports[i].first && port <= filter->ports[i].last)
			mask |= filter->ports[i].alternatives;
	}
	return mask;
}

/*
 * Returns true, and counts the event as filtered, if no rule can match the socket's ports. Failed
 * calls are never filtered because the requested ports aren't set on the socket. EINPROGRESS isn't
 * considered a failure.
 */
static __always_inline bool is_filtered_by_ports(struct scratch *scratch,
						 const struct socket_object *socket)
{
	struct value_filter *filter;
	u32 mask = 0;

	if (!scratch->call.plan.values || !socket->present)
		return false;
	if (scratch->call.result < 0 && scratch->call.result != -EINPROGRESS)
		return false;

	filter = get_filter(scratch);
	if (!filter || filter->without_port & scratch->call.alternatives)
		return false;
	if (socket->family == AF_INET || socket->family == AF_INET6)
		mask = match_port(filter, socket->local_port) |
		       match_port(filter, socket->remote_port);

	if (mask & scratch->call.alternatives)
		return false;
	count_filtered(FILTERED_VALUES);
	return true;
}

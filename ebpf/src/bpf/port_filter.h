/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Filters socket calls by port. */
#pragma once

#include "file_object.h"
#include "value_filter.h"

#define EINPROGRESS 115

/* Returns the alternatives of the filter that are possible for this port. */
static __always_inline u32 left_by_port(const struct value_filter *filter, u16 port)
{
	u32 left = 0;

	for (int i = 0; i < PORT_RANGES_MAX; i++) {
		if (port >= filter->ports[i].first && port <= filter->ports[i].last)
			left |= filter->ports[i].alternatives;
	}
	return left;
}

/*
 * Returns whether no rule can match the ports of the socket, and if so counts the event as
 * filtered. Failed calls are not filtered, because their socket lacks the requested ports.
 * EINPROGRESS does not count as a failure.
 */
static __always_inline bool is_filtered_by_ports(struct scratch *scratch,
						 const struct socket_object *socket)
{
	struct value_filter *filter;
	u32 left;

	if (!scratch->call.plan.values || !socket->present)
		return false;
	if (scratch->call.result < 0 && scratch->call.result != -EINPROGRESS)
		return false;

	filter = filter_of(scratch);
	if (!filter)
		return false;
	left = filter->without_port;
	if (socket->family == AF_INET || socket->family == AF_INET6)
		left |= left_by_port(filter, socket->local_port) |
			left_by_port(filter, socket->remote_port);

	if (left & scratch->call.alternatives)
		return false;
	count_filtered(FILTERED_VALUES);
	return true;
}

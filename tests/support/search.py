"""The breadth-first search that the model checkers of `leasekit` share."""

from collections import deque


def search_states(initial, moves, observed, until):
    """Visit every reachable state, or stop once `until` has been observed.

    `moves(state)` yields pairs of an event and the next state. While it computes one, it appends
    its observations to the list `observed`.

    Return the states, and for each observation a shortest list of events that leads to it.
    """
    parents = {initial: None}
    traces = {}
    pending = deque([initial])
    while pending and until not in traces:
        state = pending.popleft()
        for event, successor in moves(state):
            while observed:
                if (observation := observed.pop()) not in traces:
                    traces[observation] = [*_events_before(state, parents), event]
            if successor is not state:  # saves hashing the state of a refused move
                link = event, state
                if parents.setdefault(successor, link) is link:
                    pending.append(successor)
    return parents.keys(), traces


def _events_before(state, parents):
    events = []
    while link := parents[state]:
        event, state = link
        events.append(event)
    return reversed(events)

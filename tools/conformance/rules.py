"""The rules of docs/reference/protocol.md. A1 to A7 are those on availability, in their order."""

RULES = {
    "1": "Act as primary only while you hold a term and the lease is valid",
    "2": "Read the clock before sending a heartbeat",
    "3": "Never use a sequence number twice in a session",
    "4": "Only an acknowledged heartbeat extends the lease",
    "5": "When the lease runs out, its terms are lost for good",
    "6": "Never resume a term that you gave up",
    "7": "Use a monotonic clock that counts a suspend",
    "8": "Keep all 64 bits of a term",
    "9": "Send Released or Close only after the work has stopped",
    "10": "Ignore messages that are outdated or belong to another session",
    "11": "Stay with one cluster",
    "12": "Never work under a term that is lower than one you have seen",
    "13": "End work that does not stop by force",
    "14": "Take a witness's secret, and the digits in a lock's member id, "
    "from the operating system's random source",
    "15": "Begin to stop early enough that the work has ended by the deadline",
    "16": "Give each new Open a request_id that no process has used",
    "A1": "Keep the session when a stream breaks",
    "A2": "Try every node within the lease",
    "A3": "Use a new connection for each attempt at the same address",
    "A4": "Try other nodes only rarely once the lease has ended",
    "A5": "Give every Open a timeout",
    "A6": "Work under every grant or release it",
    "A7": "Close the session when you exit",
}
"""The first words of each."""

NOT_OBSERVABLE = {
    "7": "the kit cannot suspend the machine or set its clock",
    "14": "a value does not show where it comes from",
    "A3": "each of the kit's addresses leads to one node",
    "A4": "the kit's outages are too short to measure a rate",
}

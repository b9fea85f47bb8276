package invalid.coord;

/**
 * The owner of a group's slot 0. It may be out of date, so it tells where to send a request and
 * never permits a write.
 *
 * @param member its ID
 * @param address its host:port, which is empty if it has named none
 * @param term the term under which it owns the slot
 * @param serving false while it starts, fails or hands over; send it no requests then
 */
public record Primary(String member, String address, long term, boolean serving) {}

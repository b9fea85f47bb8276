package invalid.coord;

/**
 * What only one instance may do.
 *
 * <p>When it has to stop, its grant becomes invalid and its thread is interrupted. It must then
 * wait for whatever it has started, and return or throw. The successor may start as soon as it has.
 *
 * <p>Java cannot end a thread. So if the work still runs just before its lease ends, or for the
 * group's release timeout after it lost its term, the process kills its descendants and halts with
 * status 70, without running shutdown hooks.
 *
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Work<E extends Exception> {
  /** Works for as long as the grant is valid. */
  void run(Grant grant) throws E, InterruptedException;
}

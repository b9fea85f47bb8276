// HikariCP. See pool.py for the arguments, input and output.
import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

public class Pool {
    static final HikariDataSource pool = new HikariDataSource();
    static final Map<String, Connection> taken = new ConcurrentHashMap<>();

    static String release(String name, String answer) {
        try (var connection = taken.remove(name)) {
            return answer;
        } catch (SQLException error) {
            return answer;
        }
    }

    static String run(String name, String sql) {
        try {
            if (!taken.containsKey(name)) taken.put(name, pool.getConnection());
            if (sql.equals("release")) return release(name, "released");
            var rows = taken.get(name).createStatement().executeQuery(sql);
            rows.next();
            return rows.getString(1);
        } catch (SQLException | RuntimeException error) {
            return release(name, "error " + error.toString().replace('\n', ' '));
        }
    }

    public static void main(String[] arguments) {
        pool.setJdbcUrl(arguments[1]);
        pool.setPassword(System.getenv("PASSWORD"));
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            var words = line.split(" ", 2);
            new Thread(() -> System.out.println(words[0] + " " + run(words[0], words[1]))).start();
        });
    }
}

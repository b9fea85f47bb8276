// For each line `jdbc URL` of its input, prints the result of $QUERY or the error.
import java.sql.DriverManager;
import java.sql.SQLException;

public class Connect {
    public static void main(String[] arguments) throws Exception {
        for (var line : new String(System.in.readAllBytes()).split("\n")) {
            var url = line.split(" ", 2)[1];
            try (var connection = DriverManager.getConnection(url, null, System.getenv("PASSWORD"))) {
                var rows = connection.createStatement().executeQuery(System.getenv("QUERY"));
                rows.next();
                System.out.println(rows.getString(1));
            } catch (SQLException error) {
                var text = "";
                for (Throwable one = error; one != null; one = one.getCause()) text += one + " ";
                System.out.println(text.replace('\n', ' '));
            }
        }
        System.exit(0);
    }
}

# Compiles, packages and runs a Java program that starts a child process.
repeatable=yes

work() {
  cat >Shop.java <<'END'
public class Shop {
    public static void main(String[] arguments) throws Exception {
        System.exit(new ProcessBuilder("uname", "-r").inheritIO().start().waitFor());
    }
}
END
  javac -d classes Shop.java
  jar --create --file shop.jar --main-class Shop -C classes .
  java -jar shop.jar
}

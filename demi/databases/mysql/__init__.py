"""Copy, restore and compare the contents of MySQL and MariaDB."""

"""The defect: the script reads on one connection without waiting for the reply to a write on another."""

import socket

writer, reader = (socket.create_connection(("localhost", 6379)) for _ in range(2))
for connection in (writer, reader):
    connection.sendall(b"*1\r\n$4\r\nPING\r\n")
    connection.recv(100)
writer.sendall(b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n")
reader.sendall(b"*2\r\n$3\r\nGET\r\n$1\r\nn\r\n")
assert reader.recv(100) == b"$1\r\n1\r\n"

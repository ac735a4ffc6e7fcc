"""The program ``raftkv-server``: an ordinary member, started with the arguments and the file of redis-server.

directives.py     reads the arguments and the file, in Redis's syntax
refusals.py       the directives that would silently weaken or change the service
bind.py           the addresses of `bind`
configuration.py  translates the directives into settings
other_images.py   passwords and volumes that only other images of Redis would use
announcing.py     what the program prints at its start
data/             takes over Redis's data, and gives it back
main.py           runs the member
"""

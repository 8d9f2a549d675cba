struct Tally {
    seen: Vec<i32>,
}

impl Tally {
    fn add(&mut self, amount: i32) {
        self.seen.push(amount);
        println!("{}", self.seen.len());
    }
}

fn main() {
    let mut tally = Tally { seen: Vec::new() };
    for line in std::io::stdin().lines() {
        tally.add(line.unwrap().parse().unwrap());
    }
}
